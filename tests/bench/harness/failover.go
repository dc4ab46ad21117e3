package main

import (
	"errors"
	"fmt"
	"log"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"synod.dev/tests/bench/turn"
)

// faultDelay is the time for which the writers run before a fault.
const faultDelay = 500 * time.Millisecond

// fault is a way in which a leadership ends.
type fault struct {
	title  string
	inject func(c *cluster, leader int) error
	// needsRestart is true if the former leader does not return by itself.
	needsRestart bool
}

func signalLeader(signal syscall.Signal) func(*cluster, int) error {
	return func(c *cluster, leader int) error { return c.servers[leader].process.Process.Signal(signal) }
}

var faults = []fault{
	{"the leader hands over, as in a release", func(c *cluster, leader int) error { return c.administer(leader, "transfer-leader") }, false},
	{"the leader's process is killed", signalLeader(syscall.SIGKILL), true},
	// A stopped process resets no connection, so the others learn of the loss only by their timeout.
	{"the leader's node is lost", signalLeader(syscall.SIGSTOP), true},
}

// failover has the pauses of appends after one kind of fault.
type failover struct {
	Fault string
	// Pauses are in milliseconds, and sorted.
	Pauses []float64
}

func measureFailovers(options *options, results *report) error {
	members, err := startCluster(synodSystem, cloud, options)
	if err != nil {
		return err
	}
	defer members.remove()
	results.Versions[synodSystem] = members.version
	for _, injected := range faults {
		result := failover{Fault: injected.title}
		for range options.failovers {
			pause, err := members.endLeadership(injected)
			if err != nil {
				return fmt.Errorf("%s: %w", injected.title, err)
			}
			log.Printf("failover, %s: %.0f ms", injected.title, pause)
			result.Pauses = append(result.Pauses, pause)
		}
		slices.Sort(result.Pauses)
		results.Failovers = append(results.Failovers, result)
	}
	return nil
}

// endLeadership injects a fault while a writer appends at each follower, and returns the longest append in milliseconds. The
// SDK retries an append through the failover, so none may fail.
func (c *cluster) endLeadership(injected fault) (float64, error) {
	// An append is answered only by a member that has caught up, as the one that was restarted must have.
	for _, writer := range c.pods {
		if err := writer.once(turn.Append); err != nil {
			return 0, err
		}
	}
	order, err := c.nodesFromLeader()
	if err != nil {
		return 0, err
	}
	var injecting errgroup.Group
	injecting.Go(func() error {
		time.Sleep(faultDelay)
		return injected.inject(c, order[0])
	})
	request := turn.Request{Work: turn.Append, Callers: 1, Clients: 1, Duration: 2 * faultDelay, Streams: c.options.streams}
	results, runErr := c.runPods(map[int]turn.Request{order[1]: request, order[2]: request})
	if err := errors.Join(runErr, injecting.Wait()); err != nil {
		return 0, err
	}
	figures, _ := summarize(results)
	if injected.needsRestart {
		c.servers[order[0]].stop()
		err = c.servers[order[0]].start()
	}
	return figures.Longest, err
}
