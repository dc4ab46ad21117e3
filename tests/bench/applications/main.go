// applications compares Synod with PostgreSQL and Kafka on the work that applications have: commands, appends and scans.
// docs/benchmarks/README.md describes the method. The script `run` builds and starts this program.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

var (
	synodProgram = flag.String("synod", "target/release/synod", "the server")
	loadProgram  = flag.String("load", "", "the program in the folder load")
	baseline     = flag.String("baseline", "", "an older server, to measure in the same rounds")
	baselineLoad = flag.String("baseline-load", "", "its load program, built with its SDK; by default that of -load")
	postgresDir  = flag.String("postgres", debianPostgres(), "the folder with PostgreSQL's programs")
	kafkaDir     = flag.String("kafka", "", "the folder with Kafka's jars")
	dataDir      = flag.String("dir", os.TempDir(), "where the servers keep their data: about 30 GB")
	reportPath   = flag.String("report", "target/bench/applications.json", "the results")
	withPeers    = flag.Bool("peers", true, "measure PostgreSQL and Kafka too")
	rounds       = flag.Int("rounds", 3, "measurements of each workload and system")
	duration     = flag.Duration("duration", 2*time.Second, "the measured time of each")
	jvmWarmUp    = flag.Duration("jvm-warm-up", 4*time.Minute, "stop warming up Kafka after this time, or a quarter of it in the cloud profile")
	streams      = flag.Int("streams", 100_000, "streams of commands and conditional appends")
	scanEntries  = flag.Int("scan-entries", 10_000_000, "entries of a scan")
	writePages   = flag.Bool("page", false, "measure nothing: write the tables and charts of the documentation from the report")
)

func main() {
	flag.Usage = func() {
		fmt.Fprintf(os.Stderr, "Usage: run [FLAGS] [PART...]\nParts: %s. Naming some keeps the results of the others.\n",
			strings.Join(partNames(), ", "))
		flag.PrintDefaults()
	}
	flag.Parse()
	log.SetFlags(log.Ltime)
	// The delays run in this process. With one thread they take the least CPU time from the servers.
	runtime.GOMAXPROCS(1)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, selected []string) error {
	results := report{}
	if *writePages || len(selected) > 0 {
		if err := results.load(*reportPath); err != nil && (*writePages || !os.IsNotExist(err)) {
			return err
		}
	}
	if *writePages {
		return writePage(results)
	}
	for _, name := range selected {
		if !slices.Contains(partNames(), name) {
			return fmt.Errorf("there is no part %q: use %s", name, strings.Join(partNames(), ", "))
		}
	}
	var failed []string
	for _, part := range parts() {
		if len(selected) > 0 && !slices.Contains(selected, part.name) || ctx.Err() != nil {
			continue
		}
		measured, err := part.run(ctx)
		if err != nil {
			log.Printf("%s FAILED: %v", part.name, err)
			failed = append(failed, part.name)
			continue
		}
		results[part.name] = measured
		if err := results.save(*reportPath); err != nil {
			return err
		}
	}
	fmt.Print(results.targets(), "\n", results.details())
	if len(failed) > 0 {
		return fmt.Errorf("parts have failed; name them to run them again: %s", strings.Join(failed, " "))
	}
	return ctx.Err()
}

func debianPostgres() string {
	folders, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // The pattern is valid.
	return slices.Max(append(folders, ""))
}
