package main

import "fmt"

// The systems, as the report names them.
const (
	synodNow     = "Synod"
	synodBefore  = "Synod, baseline"
	postgres     = "PostgreSQL"
	kafka        = "Kafka, no syncs"
	kafkaFlushed = "Kafka, synced"
)

var (
	onlySynod   = []string{synodNow, synodBefore}
	eventStores = []string{synodNow, synodBefore, postgres}
	logs        = []string{synodNow, synodBefore, kafka}
	allSystems  = []string{synodNow, synodBefore, postgres, kafka, kafkaFlushed}
)

// workload is flags of the load program, and the systems that it is run against.
type workload struct {
	name, flags string
	systems     []string
}

var (
	loneCommands = workload{"commands, 1 client", "-work=command", eventStores}
	manyCommands = workload{"commands, 256 clients", "-work=command -clients=256", eventStores}
	manyLoads    = workload{"loads of a stream, 256 clients", "-work=load -clients=256", eventStores}
	loneAppends  = workload{"appends, 1 client", "-work=append", allSystems}
	manyAppends  = workload{"appends, 256 clients", "-work=append -clients=256", allSystems}
	batches      = workload{"appends, 16 clients, batches of 100", "-work=append -clients=16 -batch=100", allSystems}
	conditional  = workload{"conditional appends, 256 clients", "-work=conditional -clients=256", onlySynod}
	keyed        = workload{"keyed appends, 256 clients", "-work=keyed -clients=256", onlySynod}
	scan         = workload{"reading from the start", "-work=scan", logs}
)

// The profiles.
const (
	local = "local"
	cloud = "cloud"
)

// part is workloads that share their servers.
type part struct {
	name, profile    string
	fills, workloads []workload
}

func parts() []part {
	fillStreams := func(length int, systems []string) workload {
		return workload{"filling streams", fmt.Sprint("-work=fill -entries=", length**streams), systems}
	}
	events := []workload{fillStreams(10, eventStores)}
	entries := []workload{{"filling the log", "-work=fill-log", logs}, fillStreams(1, onlySynod)}
	return []part{
		{"commands", local, events, []workload{loneCommands, manyCommands, manyLoads}},
		{"cloud-commands", cloud, events, []workload{loneCommands, manyCommands}},
		{"appends", local, entries, []workload{loneAppends, manyAppends, conditional, keyed, batches, scan}},
		{"cloud-appends", cloud, nil, []workload{loneAppends}},
	}
}

func partNames() (names []string) {
	for _, part := range parts() {
		names = append(names, part.name)
	}
	return names
}

// tunings returns the client settings that are tried for a workload. The rounds use the fastest.
func tunings(system string, work workload) []string {
	switch isLone := work.name == loneAppends.name || work.name == loneCommands.name; {
	case isLone || work.name == scan.name:
		return nil
	case system == postgres && work.name != batches.name:
		return []string{"-pool=16", "-pool=32", "-pool=64", "-pool=128", "-pool=256"}
	case system == kafka || system == kafkaFlushed:
		return []string{"-linger=0", "-linger=1ms", "-linger=10ms"}
	}
	return nil
}
