package main

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	// jobWorkers is the number of jobs that run at once, as for Synod.
	jobWorkers = 800
	// maxBacklog is the number of unfinished jobs at which producers wait, as for Synod.
	maxBacklog = 20_000
)

type jobArgs struct {
	Payload string `json:"payload"`
}

func (jobArgs) Kind() string { return "job" }

// measureRiver inserts jobs while workers finish them. Answered is the number of jobs that were worked. River records
// their completion later, in batches, which the count does not wait for.
func measureRiver(server string) (result, error) {
	ctx, logger := context.Background(), slog.New(slog.DiscardHandler)
	pool, err := postgresPool(server, *clients+16)
	if err != nil {
		return result{}, err
	}
	driver := riverpgxv5.New(pool)
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: logger})
	if err != nil {
		return result{}, err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return result{}, err
	}
	var backlog, worked atomic.Int64
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[jobArgs]) error {
		backlog.Add(-1)
		worked.Add(1)
		return nil
	}))
	// The default cooldown of 100 ms would limit the rate.
	client, err := river.NewClient(driver, &river.Config{
		FetchCooldown: 5 * time.Millisecond, FetchPollInterval: 20 * time.Millisecond, Logger: logger, Workers: workers,
		Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: jobWorkers}},
	})
	if err != nil {
		return result{}, err
	}
	if err := client.Start(ctx); err != nil {
		return result{}, err
	}
	jobs := make([]river.InsertManyParams, *batch)
	for at := range jobs {
		jobs[at].Args = jobArgs{strings.Repeat("x", *size)}
	}
	w, count := newWindow(), make(chan int64, 1)
	time.AfterFunc(time.Until(w.begin), func() { worked.Store(0) })
	time.AfterFunc(time.Until(w.end), func() { count <- worked.Load() })
	outcome := measure([]call{func(ctx context.Context) (err error) {
		for backlog.Load() > maxBacklog && ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		backlog.Add(int64(*batch))
		if *batch == 1 {
			_, err = client.Insert(ctx, jobs[0].Args, nil)
		} else {
			_, err = client.InsertManyFast(ctx, jobs)
		}
		return err
	}})
	outcome.Answered = int(<-count)
	return outcome, nil
}

// measureLocks has all clients acquire and release one mutex, each with a session that it keeps.
func measureLocks(server string) (result, error) {
	client, err := etcdClient(server)
	if err != nil {
		return result{}, err
	}
	name, calls := fmt.Sprint("lock-", time.Now().UnixNano()), make([]call, *clients)
	for at := range calls {
		session, err := concurrency.NewSession(client)
		if err != nil {
			return result{}, err
		}
		mutex := concurrency.NewMutex(session, name)
		calls[at] = func(ctx context.Context) error {
			if err := mutex.Lock(ctx); err != nil {
				return err
			}
			return mutex.Unlock(ctx)
		}
	}
	return measure(calls), nil
}
