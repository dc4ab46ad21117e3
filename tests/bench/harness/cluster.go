package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"synod.dev/tests/bench/turn"
)

const (
	nodes = 3
	// initialStreamLength is the number of entries with which each stream starts.
	initialStreamLength = 10
)

// system is the name of a measured system, as the tables show it.
type system string

const (
	synodSystem    system = "Synod"
	postgresSystem system = "PostgreSQL"
	etcdSystem     system = "etcd"
	natsSystem     system = "NATS"
	raftSystem     system = "hashicorp/raft"
)

var systems = []system{synodSystem, postgresSystem, etcdSystem, natsSystem, raftSystem}

// cluster is one system on three nodes. Each node has a server with a synced copy of the data, and a pod with an application.
type cluster struct {
	system  system
	profile profile
	options *options
	dir     string
	version string
	servers []*server
	pods    []*pod
}

// nextPort needs no check for other listeners, because the network namespace is the harness's own.
var nextPort = 20_000

func allocatePorts() (ports [nodes]int) {
	for node := range ports {
		ports[node] = nextPort
		nextPort++
	}
	return ports
}

// startCluster returns when the cluster has a leader.
func startCluster(name system, environment profile, options *options) (*cluster, error) {
	log.Printf("%s: starting %s", environment.Name, name)
	dir, err := os.MkdirTemp(options.dir, "synod-bench-")
	if err != nil {
		return nil, err
	}
	started := &cluster{system: name, profile: environment, options: options, dir: dir}
	switch name {
	case synodSystem:
		err = started.startSynod()
	case postgresSystem:
		err = started.startPostgres()
	case etcdSystem:
		err = started.startEtcd()
	case natsSystem:
		err = started.startNats()
	case raftSystem:
		err = started.startRaft()
	}
	if err == nil {
		_, err = started.nodesFromLeader()
	}
	if err != nil {
		started.stopProcesses()
		return nil, fmt.Errorf("start %s, whose logs are in %s: %w", name, dir, err)
	}
	return started, nil
}

func (c *cluster) program(name string) string { return filepath.Join(c.options.programs, name) }

func (c *cluster) dataDir(node int) string { return filepath.Join(c.dir, fmt.Sprint(node)) }

// addServer starts the server of the next node, with the profile's delay of syncs.
func (c *cluster) addServer(added server) error {
	if c.profile.Delay > 0 {
		added.words = slices.Concat([]string{c.program("slow-sync"), c.profile.Delay.String(), c.dir}, added.words)
	}
	if added.stopSignal == nil {
		added.stopSignal = syscall.SIGKILL
	}
	added.logPath = c.dataDir(len(c.servers)) + ".log"
	if err := added.start(); err != nil {
		return err
	}
	c.servers = append(c.servers, &added)
	return nil
}

// addPod starts the application of the next node.
func (c *cluster) addPod(flags ...string) error {
	added, err := startPod(append([]string{c.program("pod")}, flags...)...)
	if err == nil {
		c.pods = append(c.pods, added)
	}
	return err
}

// nodesFromLeader returns the numbers of the nodes, the leader's first.
func (c *cluster) nodesFromLeader() (order []int, err error) {
	err = retry(func() error {
		var failures error
		for node, asked := range c.pods {
			err := asked.once(turn.Leads)
			if err == nil {
				order = []int{node, (node + 1) % nodes, (node + 2) % nodes}
				return nil
			}
			failures = errors.Join(failures, err)
		}
		return fmt.Errorf("no server leads: %w", failures)
	})
	return order, err
}

// fill stores the initial streams, and lets the servers finish the background work that follows.
func (c *cluster) fill() error {
	streams := c.options.streams
	log.Printf("%s: storing %d streams in %s", c.profile.Name, streams, c.system)
	order, err := c.nodesFromLeader()
	if err != nil {
		return err
	}
	leader := c.pods[order[0]]
	batches := streams * initialStreamLength / turn.FillBatch
	if _, err := leader.run(turn.Request{Work: turn.Fill, Callers: 16, Clients: 16, Count: batches, Streams: streams}); err != nil {
		return err
	}
	if err := leader.once(turn.FinishFill); err != nil {
		return err
	}
	loaded, err := leader.run(turn.Request{Work: turn.LoadInOrder, Callers: 64, Clients: 4, Count: streams})
	if err != nil {
		return err
	}
	if want := int64(batches * turn.FillBatch); loaded.LoadedEntries != want {
		return fmt.Errorf("%s has returned %d of %d entries", c.system, loaded.LoadedEntries, want)
	}
	return c.waitUntilIdle()
}

// waitUntilIdle keeps one system's background work out of the turn of the next.
func (c *cluster) waitUntilIdle() error {
	const interval, idleShare, limit = 300 * time.Millisecond, 0.1, time.Minute
	for range limit / interval {
		before, beforeErr := c.usage()
		time.Sleep(interval)
		after, afterErr := c.usage()
		if err := errors.Join(beforeErr, afterErr); err != nil {
			return err
		}
		if after.serversCPU()-before.serversCPU() < idleShare*interval.Seconds() {
			break
		}
	}
	syscall.Sync()
	return nil
}

func (c *cluster) stopProcesses() {
	for _, running := range c.pods {
		running.stop()
	}
	for _, running := range c.servers {
		running.stop()
	}
}

// remove stops the cluster, and deletes its data.
func (c *cluster) remove() {
	c.stopProcesses()
	if err := os.RemoveAll(c.dir); err != nil {
		log.Print(err)
	}
}
