// Command singleton runs a command only in the leader's pod:
//
//	singleton [-lease 5s] COMMAND [ARGUMENT...]
//
// Start it in every pod. When another member leads, the command is killed here before it starts there. If the
// command ends by itself, singleton ends with its exit code.
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"synod.dev/sdk/go/synod"
)

func main() {
	lease := flag.Duration("lease", 5*time.Second, "how long the command runs without a proof that its member leads")
	flag.Parse()
	if flag.NArg() == 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := synod.NewClient()
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	end := func() {}
	for role, err := range client.WatchRole(ctx) {
		end()
		end = func() {}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			log.Fatal(err)
		}
		if role.Leads {
			end = begin(ctx, client, term{epoch: role.FencingEpoch, lease: *lease, command: flag.Args()})
		}
	}
}

// begin starts a term. The returned function ends it, and blocks until the command has exited.
func begin(ctx context.Context, client *synod.Client, term term) func() {
	ctx, cancel := context.WithCancel(ctx)
	over := make(chan struct{})
	go func() {
		defer close(over)
		term.serve(ctx, client)
	}()
	return func() {
		cancel()
		<-over
	}
}
