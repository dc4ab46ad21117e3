package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/prometheus/procfs"
)

// report has the results of one run.
type report struct {
	Date      string
	Machine   string
	Streams   int
	Turn      time.Duration
	Versions  map[system]string
	Rows      []rowResult
	Failovers []failover
	// PeakResidentMiB is the most memory that a member of Synod has used.
	PeakResidentMiB float64
	// IsComplete is true if the run has measured every row, which the page requires.
	IsComplete bool
}

type rowResult struct {
	Name    string
	Title   string
	Profile string
	Callers int
	Systems map[system]measurement
}

// ratio returns Synod's rate as a multiple of that of the fastest other system.
func (r rowResult) ratio() float64 {
	best := 0.0
	for name, figures := range r.Systems {
		if name != synodSystem {
			best = max(best, figures.PerSecond)
		}
	}
	return r.Systems[synodSystem].PerSecond / best
}

func newReport(options *options) (*report, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	processors, processorsErr := proc.CPUInfo()
	memory, memoryErr := proc.Meminfo()
	kernel, kernelErr := output("uname", "--kernel-release")
	if err := errors.Join(processorsErr, memoryErr, kernelErr); err != nil {
		return nil, err
	}
	kernel, _, _ = strings.Cut(kernel, "-")
	machine := fmt.Sprintf("%d cores (%s), %.0f GiB of memory and Linux %s",
		runtime.NumCPU(), processors[0].ModelName, float64(*memory.MemTotalBytes)/(1<<30), kernel)
	return &report{Date: time.Now().Format(time.DateOnly), Machine: machine, Streams: options.streams, Turn: options.turn,
		Versions: map[system]string{}}, nil
}

func (r *report) save(path string) error {
	encoded, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(encoded, '\n'), 0o644)
}

func loadReport(path string) (*report, error) {
	encoded, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("run `make bench NAME=results` first: %w", err)
	}
	loaded := &report{}
	if err := json.Unmarshal(encoded, loaded); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return loaded, nil
}
