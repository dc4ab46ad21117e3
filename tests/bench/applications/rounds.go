package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"slices"
	"time"
)

// trialTime is the measured time of a load that only warms up or tunes.
const trialTime = time.Second

// session is the run of one part.
type session struct {
	part
	clusters   []*cluster
	contenders []*contender
	results    partReport
}

func (p part) run(ctx context.Context) (partReport, error) {
	s, began := session{part: p}, time.Now()
	defer func() {
		for _, c := range s.contenders {
			c.loader.kill()
			_ = c.loader.Wait() // It reports the signal.
		}
		for _, cluster := range s.clusters {
			cluster.close()
		}
	}()
	s.results = partReport{Profile: p.profile, Date: began.Format(time.DateOnly), Setup: currentSetup()}
	log.Printf("== %s: preparing", p.name)
	for _, step := range []func(context.Context) error{s.start, s.warmUpKafka, s.tune, s.measureRounds} {
		if err := step(ctx); err != nil {
			return s.results, err
		}
	}
	s.results.Seconds = int(time.Since(began).Seconds())
	return s.results, nil
}

func (s *session) needs(system string) bool {
	isEnabled := system == synodNow || system == synodBefore && *baseline != "" || system != synodBefore && *withPeers
	return isEnabled && slices.ContainsFunc(s.workloads, func(work workload) bool { return slices.Contains(work.systems, system) })
}

func (s *session) among(systems ...string) []*contender {
	return slices.DeleteFunc(slices.Clone(s.contenders), func(c *contender) bool { return !slices.Contains(systems, c.name) })
}

// start starts and fills each system, and leaves it suspended.
func (s *session) start(ctx context.Context) error {
	for _, name := range allSystems {
		if !s.needs(name) {
			continue
		}
		c, err := s.startContender(ctx, name)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		program := *loadProgram
		if name == synodBefore {
			program = cmp.Or(*baselineLoad, program)
		}
		if c.loader, err = startLoader(ctx, program); err != nil {
			return err
		}
		s.contenders = append(s.contenders, c)
		for _, work := range append(slices.Clone(s.fills), s.workloads[0]) {
			if !slices.Contains(work.systems, name) {
				continue
			}
			if _, err := s.prepare(c, work, trialTime); err != nil {
				return err
			}
		}
		c.settle()
	}
	return nil
}

func (s *session) startContender(ctx context.Context, name string) (c *contender, err error) {
	c = &contender{name: name, tuned: map[string]string{}}
	if name == kafkaFlushed {
		c.cluster, c.flags = s.among(kafka)[0].cluster, "-system=kafka -flush"
		return c, nil
	}
	if c.cluster, err = newCluster(s.profile == cloud); err != nil {
		return nil, err
	}
	s.clusters = append(s.clusters, c.cluster)
	switch name {
	case synodNow:
		err = c.startSynod(ctx, *synodProgram)
	case synodBefore:
		err = c.startSynod(ctx, *baseline)
	case postgres:
		c.flags, err = "-system=postgres", c.startPostgres(ctx)
	case kafka:
		c.flags, err = "-system=kafka", c.startKafka(ctx)
	}
	if err != nil {
		return nil, c.withLog(err)
	}
	if c.version != "" {
		s.results.Peers = append(s.results.Peers, c.version)
	}
	return c, nil
}

// prepare runs a load that is recorded, but is in no median.
func (s *session) prepare(c *contender, work workload, span time.Duration) (measurement, error) {
	m, err := c.measure(work, span)
	s.results.Preparation = append(s.results.Preparation, m)
	return m, err
}

// isLevel reports whether the median of the last three rates is at most 3% above that of the three before them, and the JIT
// compilers took at most 3% of the machine. The rate alone also stalls while they are busy.
func isLevel(runs sample) bool {
	if len(runs) < 6 {
		return false
	}
	before, last := runs[len(runs)-6:len(runs)-3], runs[len(runs)-3:]
	return last.rates().median() <= 1.03*before.rates().median() &&
		last.of(func(m measurement) float64 { return m.CompilerLoad }).median() <= 0.03
}

// warmUpKafka runs every workload once, so that the JIT compilers see all paths. Then it repeats lone appends, which are
// the most requests a second, until their rate is level.
func (s *session) warmUpKafka(context.Context) error {
	if !s.needs(kafka) {
		return nil
	}
	began := time.Now()
	for _, work := range s.workloads {
		for _, c := range s.among(kafka, kafkaFlushed) {
			if !slices.Contains(work.systems, c.name) {
				continue
			}
			if _, err := s.prepare(c, work, trialTime); err != nil {
				return err
			}
		}
	}
	var runs sample
	limit := *jvmWarmUp
	if s.profile == cloud {
		// No target depends on Kafka in this profile.
		limit /= 4
	}
	for !isLevel(runs) && time.Since(began) < limit {
		m, err := s.prepare(s.among(kafka)[0], loneAppends, 4*time.Second)
		if err != nil {
			return err
		}
		runs = append(runs, m)
	}
	s.results.WarmUp = &warmUp{Seconds: int(time.Since(began).Seconds()), IsLevel: isLevel(runs)}
	return nil
}

func (s *session) tune(context.Context) error {
	for _, work := range s.workloads {
		for _, c := range s.among(work.systems...) {
			best, bestRate := "", 0.0
			for _, tuning := range tunings(c.name, work) {
				c.tuned[work.name] = tuning
				m, err := s.prepare(c, work, trialTime)
				if err != nil {
					return err
				}
				if m.Rate > bestRate {
					best, bestRate = tuning, m.Rate
				}
			}
			c.tuned[work.name] = best
		}
	}
	return nil
}

// measureRounds lets the systems take turns at each workload. Each round begins with another system.
func (s *session) measureRounds(ctx context.Context) error {
	for round := range *rounds {
		log.Printf("== %s: round %d of %d", s.name, round+1, *rounds)
		if err := s.probe(ctx); err != nil {
			return err
		}
		for _, work := range s.workloads {
			contenders := s.among(work.systems...)
			for turn := range contenders {
				m, err := contenders[(turn+round)%len(contenders)].measure(work, *duration)
				if err == nil && s.profile == cloud && (work.name == loneAppends.name || work.name == loneCommands.name) {
					err = checkDelayed(m)
				}
				if err != nil {
					return err
				}
				s.results.Measurements = append(s.results.Measurements, m)
			}
		}
	}
	return nil
}

// checkDelayed fails if the writes of a lone client have bypassed the cloud profile. Each needs a message to another
// server and back, and a sync on both.
func checkDelayed(m measurement) error {
	syncs, latency := 2.0, roundTripDelay+syncDelay
	if m.System == kafka {
		syncs, latency = 0, roundTripDelay
	}
	if m.Syncs.PerOperation < syncs || m.Messages.PerOperation < 2 || m.P50 < latency.Seconds()*1e3 {
		return fmt.Errorf("the cloud profile has not taken effect: %+v", m)
	}
	return nil
}

// probe measures a sync and a round trip by the means that the servers have.
func (s *session) probe(ctx context.Context) error {
	c, err := newCluster(s.profile == cloud)
	if err != nil {
		return err
	}
	defer c.close()
	median := func(work, endpoints string) (float64, error) {
		command := exec.CommandContext(ctx, *loadProgram, "-system=probe", "-warm-up=50ms", "-duration=300ms", "-work", work, "-endpoints", endpoints)
		var text bytes.Buffer
		command.Stdout, command.Stderr = &text, os.Stderr
		if err := c.launch(command); err != nil {
			return 0, err
		}
		var m measurement
		err := cmp.Or(command.Wait(), json.Unmarshal(text.Bytes(), &m))
		return m.P50, err
	}
	listen := freeAddress()
	dial, err := c.route(listen)
	if err != nil {
		return err
	}
	sync, syncErr := median("sync", c.path("probe"))
	roundTrip, roundTripErr := median("round-trip", listen+","+dial)
	s.results.Sync, s.results.RoundTrip = append(s.results.Sync, sync), append(s.results.RoundTrip, roundTrip)
	return errors.Join(syncErr, roundTripErr)
}
