// Command rates prints a table of rates: one client at the leader of three members on this machine, entries of 100 bytes, so
// many goroutines at once.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

const stored = 20_000

func main() {
	span := flag.Duration("for", 5*time.Second, "how long each number is measured")
	flag.Parse()
	if err := run(*span); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(span time.Duration) error {
	cluster, err := synodtest.Run(3)
	if err != nil {
		return err
	}
	defer cluster.Close()
	client := cluster.Client(cluster.Leader())
	defer client.Close()
	payload := make([]byte, 100)
	entries := make([]synod.NewEntry, stored/20)
	for at := range entries {
		entries[at].Payload = payload
	}
	for range 20 {
		if _, err := client.AppendMany(context.Background(), entries); err != nil {
			return err
		}
	}

	fmt.Println("| a second | 1 goroutine | 64 | 256 |\n|---|---|---|---|")
	var next atomic.Uint64
	measures := []struct {
		name string
		work func(context.Context, *atomic.Int64) error
	}{
		{"appends", func(ctx context.Context, done *atomic.Int64) error {
			_, err := client.Append(ctx, payload)
			done.Add(1)
			return err
		}},
		{"linearizable reads of an entry", func(ctx context.Context, done *atomic.Int64) error {
			for _, err := range client.Read(ctx, synod.FromIndex(next.Add(1)%stored+1), synod.Limit(1)) {
				done.Add(1)
				return err
			}
			return errors.New("nothing was read")
		}},
		{"entries by subscriptions", func(ctx context.Context, done *atomic.Int64) error {
			subscription, err := client.Subscribe(ctx, synod.FromFirst(), synod.UntilIndex(stored))
			if err != nil {
				return err
			}
			defer subscription.Close()
			for _, err := range subscription.All(ctx) {
				if err != nil {
					return err
				}
				done.Add(1)
			}
			return nil
		}},
	}
	for _, measure := range measures {
		fmt.Printf("| %s |", measure.name)
		for _, goroutines := range []int{1, 64, 256} {
			rate, err := rate(span, goroutines, measure.work)
			if err != nil {
				return err
			}
			fmt.Printf(" %.0f |", rate)
		}
		fmt.Println()
	}
	return nil
}

// rate returns how much is done in a second if so many goroutines work at once.
func rate(span time.Duration, goroutines int, work func(context.Context, *atomic.Int64) error) (float64, error) {
	// A deadline would end the last calls with an error before the time is over.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var done atomic.Int64
	var group sync.WaitGroup
	failed := make(chan error, goroutines)
	began := time.Now()
	for range goroutines {
		group.Go(func() {
			for ctx.Err() == nil {
				if err := work(ctx, &done); err != nil && ctx.Err() == nil {
					failed <- err
					return
				}
			}
		})
	}
	time.Sleep(span)
	total, elapsed := done.Load(), time.Since(began)
	cancel()
	group.Wait()
	close(failed)
	return float64(total) / elapsed.Seconds(), <-failed
}
