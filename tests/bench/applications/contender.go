package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"
)

const loadTimeout = 5 * time.Minute

// loader is a load program that waits for lines of flags.
type loader struct {
	*exec.Cmd
	input   io.Writer
	results *json.Decoder
}

func startLoader(ctx context.Context, program string) (*loader, error) {
	command := exec.CommandContext(ctx, program)
	command.Stderr = os.Stderr
	input, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	results, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &loader{command, input, json.NewDecoder(results)}, command.Start()
}

func (l *loader) run(flags string, result *measurement) error {
	defer time.AfterFunc(loadTimeout, l.kill).Stop()
	if _, err := fmt.Fprintln(l.input, flags); err != nil {
		return err
	}
	return l.results.Decode(result)
}

func (l *loader) kill() { _ = l.Process.Kill() } // It may have ended.

// contender is a system in one mode. Both modes of Kafka are topics of one cluster.
type contender struct {
	*cluster
	loader      *loader
	name, flags string
	// tuned has the best of the tunings, by workload.
	tuned map[string]string
}

// measure resumes the servers for one run of the load program.
func (c *contender) measure(work workload, span time.Duration) (measurement, error) {
	m := measurement{System: c.name, Work: work.name, Tuning: c.tuned[work.name]}
	flags := fmt.Sprintf("%s -endpoints=%s -streams=%d -entries=%d -duration=%v %s %s",
		c.flags, strings.Join(c.endpoints, ","), *streams, *scanEntries, span, work.flags, m.Tuning)
	load, self := process(c.loader.Process.Pid), process(os.Getpid())
	compiler := c.compilerTime()
	c.syncs.Reset()
	c.messages.Reset()
	began, busy, own, client, servers := time.Now(), busyTime(), self.cpuTime(), load.cpuTime(), c.cpuTime()
	c.resume()
	defer c.suspend()
	if err := c.loader.run(flags, &m); err != nil {
		return m, c.withLog(fmt.Errorf("%s, %s: the load has failed or timed out: %w", c.name, work.name, err))
	}
	busy, own, client, servers = busyTime()-busy, self.cpuTime()-own, load.cpuTime()-client, c.cpuTime()-servers
	operations := float64(m.Operations)
	m.ClientCPU, m.ServerCPU = client.Seconds()*1e6/operations, servers.Seconds()*1e6/operations
	capacity := time.Since(began).Seconds() * float64(runtime.NumCPU())
	m.ForeignLoad = max(busy-own-client-servers, 0).Seconds() / capacity
	m.CompilerLoad = (c.compilerTime() - compiler).Seconds() / capacity
	m.Syncs, m.Messages = delaysOf(&c.syncs, operations), delaysOf(&c.messages, operations)
	for _, server := range c.servers {
		// PostgreSQL's memory is spread over many processes.
		if c.name != postgres {
			m.PeakMiB = max(m.PeakMiB, process(server.Process.Pid).peakMiB())
		}
	}
	log.Printf("%-36s %-16s %8.0f/s  p50 %6.2f ms  %4.0f MiB  foreign load %2.0f%%  JIT %2.0f%%  %s",
		m.Work, m.System, m.Rate, m.P50, m.PeakMiB, m.ForeignLoad*100, m.CompilerLoad*100, m.Tuning)
	return m, nil
}
