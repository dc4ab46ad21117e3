package main

import (
	"slices"

	"synod.dev/tests/bench/turn"
)

// row is a workload, and the systems that are measured with it.
type row struct {
	id    string
	title string
	work  turn.Work
	// callers are divided among the three pods. A single caller runs in the pod of a follower.
	callers int
	// hasSeparateClients gives each caller a client of its own, so that no SDK can batch their requests.
	hasSeparateClients bool
	peers              []system
}

var (
	onlyPostgres = []system{postgresSystem}
	stores       = []system{postgresSystem, etcdSystem, natsSystem}
	onlyRaft     = []system{raftSystem}

	readAtFollower = row{id: "read", title: "a linearizable load at a follower", work: turn.Load, callers: 1,
		peers: []system{postgresSystem, etcdSystem}}
	loads = row{id: "loads-256", title: "loads, 256 callers", work: turn.Load, callers: 256, peers: onlyPostgres}

	commandAtFollower = row{id: "command", title: "a command at a follower", work: turn.Command, callers: 1, peers: onlyPostgres}
	commandsOf3       = row{id: "commands-3", title: "commands, 3 callers", work: turn.Command, callers: 3, peers: onlyPostgres}
	commandsOf48      = row{id: "commands-48", title: "commands, 48 callers", work: turn.Command, callers: 48, peers: onlyPostgres}
	commandsOf256     = row{id: "commands-256", title: "commands, 256 callers", work: turn.Command, callers: 256, peers: onlyPostgres}
	separateCommands  = row{id: "commands-separate", title: "commands, 64 separate clients", work: turn.Command, callers: 64,
		hasSeparateClients: true, peers: onlyPostgres}

	appendAtFollower = row{id: "append", title: "an append at a follower", work: turn.Append, callers: 1, peers: stores}
	appendsOf256     = row{id: "appends-256", title: "appends, 256 callers", work: turn.Append, callers: 256, peers: stores}

	proposalsOf48  = row{id: "proposals-48", title: "proposals, 48 callers", work: turn.Propose, callers: 48, peers: onlyRaft}
	proposalsOf768 = row{id: "proposals-768", title: "proposals, 768 callers", work: turn.Propose, callers: 768, peers: onlyRaft}
)

// part is a list of rows that share their clusters. Loads come first, while all systems have streams of the same length.
type part struct {
	profile profile
	rows    []row
}

var plan = []part{
	{cloud, []row{readAtFollower, loads, commandAtFollower, commandsOf3, commandsOf48, separateCommands, commandsOf256,
		appendAtFollower, appendsOf256}},
	{loopback, []row{commandAtFollower, commandsOf256, appendAtFollower, appendsOf256}},
	{loopback, []row{proposalsOf48, proposalsOf768}},
}

func (p part) name(measured row) string { return p.profile.Name + "/" + measured.id }

func (r row) systems() []system { return append([]system{synodSystem}, r.peers...) }

// needsStreams reports whether a row of the part reads the initial streams of this system.
func (p part) needsStreams(name system) bool {
	return slices.ContainsFunc(p.rows, func(measured row) bool {
		return (measured.work == turn.Load || measured.work == turn.Command) && slices.Contains(measured.systems(), name)
	})
}

// callersByPod returns the number of callers in the pods of the leader and of the two followers.
func (r row) callersByPod(name system) [nodes]int {
	switch {
	case name == raftSystem:
		// The library takes proposals only at its leader.
		return [nodes]int{r.callers, 0, 0}
	case r.callers == 1:
		return [nodes]int{0, 1, 0}
	}
	return [nodes]int{(r.callers + 2) / nodes, (r.callers + 1) / nodes, r.callers / nodes}
}

// clientLimits returns the numbers of clients for each pod that are worth a trial. A pod never has more clients than callers.
func (r row) clientLimits(name system) []int {
	const smallPool, mediumPool = 12, 32
	switch {
	case name == postgresSystem && r.callers > nodes*mediumPool:
		return []int{smallPool, mediumPool, r.callers}
	case name == postgresSystem || r.hasSeparateClients:
		return []int{r.callers}
	}
	return []int{1}
}
