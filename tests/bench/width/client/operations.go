package main

import (
	"context"
	"fmt"
	"io"
	"iter"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

var counting = synod.Aggregate[uint64]{
	Initial: func() uint64 { return 0 },
	Evolve:  func(count uint64, _ synod.Entry) (uint64, error) { return count + 1, nil },
}

type counter struct{ count uint64 }

func (c *counter) Apply(synod.Entry) (uint64, error) {
	c.count++
	return c.count, nil
}

func (c *counter) Snapshot() (io.WriterTo, error) {
	return strings.NewReader(strconv.FormatUint(c.count, 10)), nil
}

func (c *counter) Restore(state io.Reader) error {
	_, err := fmt.Fscan(state, &c.count)
	return err
}

func (c call) payload() []byte { return []byte(c.Texts[0]) }

func (c call) entries() (entries []synod.NewEntry) {
	for _, text := range c.Texts {
		entries = append(entries, synod.NewEntry{Payload: []byte(text)})
	}
	return entries
}

func (c call) decide(uint64) ([]synod.NewEntry, error) { return c.entries(), nil }

func length[T any](items []T, err error) uint64 { return uint64(len(must(items, err))) }

func payloadBytes(entries iter.Seq2[synod.Entry, error]) (bytes uint64) {
	for entry, err := range entries {
		bytes += length(entry.Payload, err)
	}
	return bytes
}

func newOperations(ctx context.Context, client *synod.Client) map[string]func(call) uint64 {
	snapshots := map[string]*synod.Snapshot[uint64]{}
	var proposer *machine.Replica[uint64]
	startReplica := func(state *counter, name, entryType string) *machine.Replica[uint64] {
		return must(machine.Start(ctx, client, state, machine.Follow(synod.Types(entryType)), machine.CheckpointName(name)))
	}
	return map[string]func(call) uint64{
		"append": func(c call) uint64 { return must(client.Stream(c.Name).Append(ctx, c.payload())).LastIndex },
		"submit": func(c call) (last uint64) {
			stream := client.Stream(c.Name)
			var submitted []*synod.Pending
			for _, entry := range c.entries() {
				submitted = append(submitted, stream.Submit(ctx, []synod.NewEntry{entry}))
			}
			for _, pending := range submitted {
				last = max(last, must(pending.Wait()).LastIndex)
			}
			return last
		},
		"append_many": func(c call) uint64 { return must(client.Stream(c.Name).AppendMany(ctx, c.entries())).LastIndex },
		"delay": func(c call) uint64 {
			delay := synod.WithDelay(time.Duration(c.Number) * time.Second)
			return must(client.Stream(c.Name).Append(ctx, c.payload(), delay)).LastIndex
		},
		"read": func(c call) uint64 {
			return payloadBytes(client.Read(ctx, synod.FromIndex(c.Number), synod.Limit(c.Count)))
		},
		"subscribe": func(c call) uint64 {
			subscription := must(client.Subscribe(ctx, synod.FromIndex(c.Number), synod.UntilIndex(c.Number+c.Count-1)))
			defer subscription.Close()
			return payloadBytes(subscription.All(ctx))
		},
		"load": func(c call) (bytes uint64) {
			entries, _, err := client.Stream(c.Name).Load(ctx)
			for _, entry := range must(entries, err) {
				bytes += uint64(len(entry.Payload))
			}
			return bytes
		},
		"streams": func(c call) uint64 { return length(client.Streams(ctx, synod.ListOptions{Category: &c.Name})) },
		"decide": func(c call) uint64 {
			return must(counting.Decide(ctx, client.Stream(c.Name), nil, c.decide)).Snapshot.State
		},
		"resume": func(c call) uint64 {
			decision := must(counting.Decide(ctx, client.Stream(c.Name), snapshots[c.Name], c.decide))
			snapshots[c.Name] = &decision.Snapshot
			return decision.Snapshot.State
		},
		"get": func(c call) uint64 {
			return uint64(len(must(client.Table(c.Name).Get(ctx, c.Key, synod.Linearizable)).Value))
		},
		"put":  func(c call) uint64 { return must(client.Table(c.Name).Put(ctx, c.Key, c.payload())) },
		"rows": func(c call) uint64 { return length(client.Table(c.Name).List(ctx, synod.ListRowsOptions{})) },
		"watch": func(c call) uint64 {
			for update, err := range client.Table(c.Name).Watch(ctx, "") {
				return length(update.Rows, err)
			}
			return 0
		},
		"claim": func(c call) uint64 {
			queue := client.Queue(c.Name)
			jobs := must(queue.Claim(ctx, int(c.Count), 5*time.Second))
			return uint64(len(jobs)) - length(queue.Ack(ctx, jobs...))
		},
		"work": func(c call) uint64 {
			running, stop := context.WithCancel(ctx)
			defer stop()
			var handled atomic.Uint64
			check(client.Queue(c.Name).Work(running, func(context.Context, synod.Job) error {
				if handled.Add(1) >= c.Count {
					stop()
				}
				return nil
			}, synod.WithConcurrency(16)))
			return handled.Load()
		},
		"status": func(c call) uint64 {
			queue := must(client.Queue(c.Name).Get(ctx, synod.Linearizable))
			return queue.Backlog + queue.Scheduled
		},
		"jobs": func(c call) uint64 {
			return length(client.Queue(c.Name).Jobs(ctx, synod.ListJobsOptions{Limit: c.Count}))
		},
		"lock": func(c call) uint64 {
			held := must(client.Lock(c.Name).Acquire(ctx))
			check(held.Release(ctx))
			return held.Token
		},
		"advance": func(c call) uint64 { return must(client.Consumer(c.Name).Advance(ctx, c.Number)) },
		"schedule": func(c call) uint64 {
			if must(client.Schedule(c.Name).Put(ctx, synod.ScheduleConfig{Cron: "0 0 29 2 *", Entry: c.entries()[0]})) {
				return 1
			}
			return 0
		},
		"propose": func(c call) uint64 {
			if proposer == nil {
				proposer = startReplica(&counter{}, c.Name, c.Name)
			}
			return must(proposer.Propose(ctx, c.payload(), synod.WithType(c.Name)))
		},
		"replay": func(c call) (count uint64) {
			state := &counter{}
			replica := startReplica(state, c.Name, "event")
			defer replica.Close()
			check(replica.Query(ctx, func() { count = state.count }))
			return count
		},
	}
}
