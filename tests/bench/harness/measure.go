package main

import (
	"errors"
	"fmt"
	"log"
	"runtime"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"golang.org/x/sync/errgroup"
	"synod.dev/tests/bench/turn"
)

// warmUp is the length of the unmeasured load before a turn, which is also the trial of a pool size.
const warmUp = 1500 * time.Millisecond

// measurement is the result of one turn of one system.
type measurement struct {
	PerSecond float64
	P50, P99  float64 // in milliseconds
	// Longest is the latency of the slowest operation, in milliseconds.
	Longest float64
	// These are CPU times for one operation, in microseconds. Follower is the mean of the two.
	Leader, Follower, Application float64
	StreamLength                  float64
	// Clients is the largest number of clients or connections in a pod.
	Clients int
	// ForeignLoad is the share of the machine that other programs used.
	ForeignLoad float64
}

// measurePart lets the systems take turns in each row, so that the turns of one ratio are close in time.
func measurePart(measured part, options *options, results *report) error {
	clusters := map[system]*cluster{}
	for _, name := range systems {
		if !slices.ContainsFunc(measured.rows, func(r row) bool { return slices.Contains(r.systems(), name) }) {
			continue
		}
		started, err := startCluster(name, measured.profile, options)
		if err != nil {
			return err
		}
		defer started.remove()
		clusters[name], results.Versions[name] = started, started.version
		if measured.needsStreams(name) {
			if err := started.fill(); err != nil {
				return fmt.Errorf("fill %s: %w", name, err)
			}
		}
	}
	for _, workload := range measured.rows {
		result := rowResult{Name: measured.name(workload), Title: workload.title, Profile: measured.profile.Name,
			Callers: workload.callers, Systems: map[system]measurement{}}
		for _, name := range workload.systems() {
			figures, err := clusters[name].measure(workload)
			if err != nil {
				return fmt.Errorf("%s, %s: %w", result.Name, name, err)
			}
			log.Printf("%s, %s: %.0f a second, p99 %.1f ms", result.Name, name, figures.PerSecond, figures.P99)
			result.Systems[name] = figures
		}
		results.Rows = append(results.Rows, result)
	}
	used, err := clusters[synodSystem].footprint()
	results.PeakResidentMiB = max(results.PeakResidentMiB, used.PeakResidentMiB)
	return err
}

// measure warms the cluster up, and measures one turn with the number of clients that was fastest in the warm-up.
func (c *cluster) measure(workload row) (measurement, error) {
	var best measurement
	for _, clients := range workload.clientLimits(c.system) {
		trial, err := c.runTurn(workload, clients, warmUp)
		if err != nil {
			return trial, err
		}
		if trial.PerSecond > best.PerSecond {
			best = trial
		}
	}
	figures, err := c.runTurn(workload, best.Clients, c.options.turn)
	return figures, errors.Join(err, c.waitUntilIdle())
}

func (c *cluster) runTurn(workload row, clientLimit int, duration time.Duration) (measurement, error) {
	order, err := c.nodesFromLeader()
	if err != nil {
		return measurement{}, err
	}
	requests, clients := map[int]turn.Request{}, 0
	for rank, callers := range workload.callersByPod(c.system) {
		if callers > 0 {
			request := turn.Request{Work: workload.work, Callers: callers, Clients: min(callers, clientLimit),
				Duration: duration, Streams: c.options.streams}
			requests[order[rank]], clients = request, max(clients, request.Clients)
		}
	}
	before, beforeErr := c.usage()
	results, runErr := c.runPods(requests)
	after, afterErr := c.usage()
	if err := errors.Join(beforeErr, runErr, afterErr); err != nil {
		return measurement{}, err
	}
	// A server that synced in another way, or not at all, would escape the delay.
	if synced := after.syncedServers(before); c.profile.Delay > 0 && workload.work != turn.Load && synced <= nodes/2 {
		return measurement{}, fmt.Errorf("only %d servers have made a sync that could be delayed", synced)
	}
	figures, operations := summarize(results)
	microseconds := func(seconds float64) float64 { return seconds * 1e6 / operations }
	figures.Leader = microseconds(after.servers[order[0]] - before.servers[order[0]])
	figures.Follower = (microseconds(after.serversCPU()-before.serversCPU()) - figures.Leader) / (nodes - 1)
	figures.Application = microseconds(after.pods - before.pods)
	figures.ForeignLoad = max(after.foreign-before.foreign, 0) / duration.Seconds() / float64(runtime.NumCPU())
	figures.Clients = clients
	return figures, nil
}

// runPods runs each request in the pod of its node, all at the same time.
func (c *cluster) runPods(requests map[int]turn.Request) ([]turn.Result, error) {
	var running errgroup.Group
	results := make([]turn.Result, len(requests))
	next := 0
	for node, request := range requests {
		result := &results[next]
		next++
		running.Go(func() (err error) {
			*result, err = c.pods[node].run(request)
			return err
		})
	}
	return results, running.Wait()
}

// summarize adds up the rates of pods that ran at the same time, and merges their latencies.
func summarize(results []turn.Result) (figures measurement, operations float64) {
	latencies, loaded := turn.NewHistogram(), 0.0
	for _, result := range results {
		ofPod := hdrhistogram.Import(result.Latencies)
		latencies.Merge(ofPod)
		figures.PerSecond += float64(ofPod.TotalCount()) / result.Elapsed.Seconds()
		loaded += float64(result.LoadedEntries)
	}
	operations = float64(latencies.TotalCount())
	figures.P50 = float64(latencies.ValueAtPercentile(50)) / 1e3
	figures.P99 = float64(latencies.ValueAtPercentile(99)) / 1e3
	figures.Longest = float64(latencies.Max()) / 1e3
	figures.StreamLength = loaded / operations
	return figures, operations
}
