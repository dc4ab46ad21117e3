// Command harness compares Synod with other systems that sync every write, as applications in three pods meet them.
// docs/reference/benchmarks.md describes the method. `make bench` builds the programs, and starts this one at the top of the
// repository, in network and PID namespaces of its own.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"synod.dev/tests/bench/turn"
)

const failoverName = "failover"

type options struct {
	synod, programs, postgres, dir, report, output string
	streams, failovers, minutes                    int
	turn                                           time.Duration
	isAlone                                        bool
}

func main() {
	log.SetFlags(log.Ltime)
	if len(os.Args) < 2 {
		log.Fatal("usage: harness results|soak|page [OPTION...]")
	}
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		log.Fatal("error: ", err)
	}
}

func run(command string, arguments []string) error {
	options, selected, err := parseOptions(command, arguments)
	if err != nil {
		return err
	}
	switch command {
	case "results":
		return measureSelected(selected, options)
	case "soak":
		if err := setUpNetwork(); err != nil {
			return err
		}
		return soak(options)
	case "page":
		results, err := loadReport(options.report)
		if err != nil {
			return err
		}
		return writePages(results)
	}
	return fmt.Errorf("there is no command %q", command)
}

// parseOptions also returns the names of the selected rows.
func parseOptions(command string, arguments []string) (*options, []string, error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, nil, err
	}
	parsed := &options{programs: filepath.Dir(executable)}
	flags := flag.NewFlagSet(command, flag.ExitOnError)
	flags.StringVar(&parsed.synod, "synod", "target/release/synod", "the `program` to measure")
	flags.StringVar(&parsed.postgres, "postgres", debianPostgres(), "the `folder` with the programs of PostgreSQL")
	flags.StringVar(&parsed.dir, "dir", os.TempDir(), "the `folder` in which the servers keep their data")
	flags.StringVar(&parsed.report, "report", filepath.Join(parsed.programs, "report.json"), "the `file` with the results of the last run")
	flags.StringVar(&parsed.output, "o", "text", "the `format` of the output: text or json")
	flags.IntVar(&parsed.streams, "streams", 100_000, "the `number` of streams")
	flags.IntVar(&parsed.failovers, "failovers", 7, "the `number` of failovers for each kind of fault")
	flags.IntVar(&parsed.minutes, "minutes", 60, "the `length` of a soak")
	flags.DurationVar(&parsed.turn, "turn", 20*time.Second, "the measured `time` of each system in each row")
	flags.BoolVar(&parsed.isAlone, "alone", false, "measure only Synod, for example to profile it")
	flags.Usage = func() {
		fmt.Fprintf(flags.Output(), "Usage: make bench NAME=%s ARGS='[OPTION...] [ROW...]'\n\n"+
			"NAME=results measures every row, or those that you name:\n  %s\n\nOptions:\n", command, strings.Join(rowNames(), "\n  "))
		flags.PrintDefaults()
	}
	if err := flags.Parse(arguments); err != nil {
		return nil, nil, err
	}
	return parsed, flags.Args(), parsed.validate(flags.Args())
}

func (o *options) validate(selected []string) error {
	switch {
	case o.output != "text" && o.output != "json":
		return errors.New("-o must be text or json")
	case o.streams < turn.FillBatch || o.failovers < 1 || o.minutes < 1 || o.turn <= 0:
		return fmt.Errorf("-streams must be at least %d, and -failovers, -minutes and -turn must be positive", turn.FillBatch)
	}
	for _, name := range selected {
		if !slices.Contains(rowNames(), name) {
			return fmt.Errorf("there is no row %q: see ARGS=--help", name)
		}
	}
	return nil
}

// debianPostgres returns the folder of the newest installed version, or "" if there is none.
func debianPostgres() string {
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // The pattern is valid.
	if len(installed) == 0 {
		return ""
	}
	return filepath.Dir(slices.Max(installed))
}

func rowNames() (names []string) {
	for _, planned := range plan {
		for _, workload := range planned.rows {
			names = append(names, planned.name(workload))
		}
	}
	return append(names, failoverName)
}

func measureSelected(selected []string, options *options) error {
	isSelected := func(name string) bool { return len(selected) == 0 || slices.Contains(selected, name) }
	if err := setUpNetwork(); err != nil {
		return err
	}
	warnOfAutogroups()
	results, err := newReport(options)
	if err != nil {
		return err
	}
	// A part that fails does not discard the minutes that the others have taken.
	var failures error
	for _, planned := range plan {
		planned.rows = slices.DeleteFunc(slices.Clone(planned.rows), func(r row) bool { return !isSelected(planned.name(r)) })
		if options.isAlone {
			for at := range planned.rows {
				planned.rows[at].peers = nil
			}
		}
		if len(planned.rows) > 0 {
			failures = errors.Join(failures, measurePart(planned, options, results))
		}
	}
	if isSelected(failoverName) {
		failures = errors.Join(failures, measureFailovers(options, results))
	}
	results.IsComplete = len(selected) == 0 && !options.isAlone && failures == nil
	if options.output == "json" {
		err = json.NewEncoder(os.Stdout).Encode(results)
	} else {
		_, err = fmt.Println(results.text())
	}
	return errors.Join(failures, err, results.save(options.report))
}

// warnOfAutogroups warns if the scheduler divides the CPU among sessions, of which PostgreSQL has one for each backend.
// A process has such a group only outside a CPU cgroup.
func warnOfAutogroups() {
	enabled, _ := os.ReadFile("/proc/sys/kernel/sched_autogroup_enabled") // A kernel without the file has no autogroups.
	groups, _ := os.ReadFile("/proc/self/cgroup")
	if strings.TrimSpace(string(enabled)) == "1" && isInRootCPUGroup(string(groups)) {
		log.Print("warning: autogroups favour PostgreSQL. Use a CPU cgroup, or set kernel.sched_autogroup_enabled=0")
	}
}

// isInRootCPUGroup reads lines of the form ID:CONTROLLERS:PATH. The line of cgroup version 2 names no controllers.
func isInRootCPUGroup(groups string) bool {
	path := "/"
	for line := range strings.Lines(groups) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(fields) < 3:
		case slices.Contains(strings.Split(fields[1], ","), "cpu"):
			return fields[2] == "/"
		case fields[1] == "":
			path = fields[2]
		}
	}
	return path == "/"
}
