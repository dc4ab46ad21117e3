package main

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"synod.dev/tests/bench/applications/delay"
)

// report is the results by part.
type report map[string]partReport

type partReport struct {
	Profile string   `json:"profile"`
	Date    string   `json:"date"`
	Seconds int      `json:"seconds"`
	Setup   setup    `json:"setup"`
	Peers   []string `json:"peers"`
	WarmUp  *warmUp  `json:"kafka_warm_up,omitempty"`
	// Sync and RoundTrip are the probes of each round.
	Sync      series `json:"sync_ms"`
	RoundTrip series `json:"round_trip_ms"`
	// Preparation is the loads that filled, warmed up and tuned.
	Preparation []measurement `json:"preparation"`
	// Measurements are in the order of the rounds.
	Measurements []measurement `json:"measurements"`
}

// setup is what all parts of a page must have in common.
type setup struct {
	Machine     string  `json:"machine"`
	Server      string  `json:"server_sha256"`
	Rounds      int     `json:"rounds"`
	Seconds     float64 `json:"seconds"`
	Streams     int     `json:"streams"`
	ScanEntries int     `json:"scan_entries"`
}

func currentSetup() setup {
	digest := sha256.Sum256([]byte(readText(*synodProgram)))
	return setup{describeMachine(), fmt.Sprintf("%x", digest), *rounds, duration.Seconds(), *streams, *scanEntries}
}

type warmUp struct {
	Seconds int  `json:"seconds"`
	IsLevel bool `json:"is_level"`
}

type measurement struct {
	System string `json:"system"`
	Work   string `json:"work"`
	Tuning string `json:"tuning,omitempty"`
	// These are the result of the load program.
	Rate         float64 `json:"per_second"`
	P50          float64 `json:"p50_ms"`
	P99          float64 `json:"p99_ms"`
	Operations   int     `json:"operations"`
	StreamLength float64 `json:"stream_length,omitempty"`
	// CPU time for an operation, in the load program and in all servers. It includes the program's preparations.
	ClientCPU float64 `json:"client_cpu_us"`
	ServerCPU float64 `json:"server_cpu_us"`
	// PeakMiB is the largest resident memory that a server has had so far.
	PeakMiB float64 `json:"peak_mib,omitempty"`
	// ForeignLoad is the fraction of the machine that other processes, kernel threads and the hypervisor took.
	ForeignLoad float64 `json:"foreign_load"`
	// CompilerLoad is the fraction that the JIT compilers of JVMs took.
	CompilerLoad float64 `json:"compiler_load,omitempty"`
	Syncs        delays  `json:"delayed_syncs,omitzero"`
	Messages     delays  `json:"delayed_messages,omitzero"`
}

type delays struct {
	PerOperation float64 `json:"per_operation"`
	Mean         float64 `json:"mean_ms"`
}

func delaysOf(meter *delay.Meter, operations float64) delays {
	count, mean := meter.Reset()
	return delays{float64(count) / operations, mean.Seconds() * 1e3}
}

func (r report) load(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &r)
}

func (r report) save(path string) error {
	text, err := json.MarshalIndent(r, "", " ")
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o755)); err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

// sample is the rounds of one workload and system.
type sample []measurement

func (r report) sample(profile string, work workload, system string) (found sample) {
	for _, part := range r {
		for _, m := range part.Measurements {
			if part.Profile == profile && m.Work == work.name && m.System == system {
				found = append(found, m)
			}
		}
	}
	return found
}

func (s sample) of(field func(measurement) float64) (values series) {
	for _, m := range s {
		values = append(values, field(m))
	}
	return values
}

func (s sample) rates() series     { return s.of(func(m measurement) float64 { return m.Rate }) }
func (s sample) latencies() series { return s.of(func(m measurement) float64 { return m.P50 }) }

// series has a value for each round.
type series []float64

func (s series) median() float64 {
	sorted := slices.Sorted(slices.Values(s))
	return (sorted[(len(s)-1)/2] + sorted[len(s)/2]) / 2
}

// over divides round by round. It is empty if either was not measured.
func (s series) over(other series) (ratios series) {
	for round := range min(len(s), len(other)) {
		ratios = append(ratios, s[round]/other[round])
	}
	return ratios
}
