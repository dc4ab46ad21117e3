package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"synod.dev/sdk/go/synod"
)

// queueArguments are those that only the calls of queues have.
type queueArguments struct {
	LeaseMs        int64          `json:"lease_ms"`
	MaxAttempts    uint32         `json:"max_attempts"`
	BackoffMs      int64          `json:"backoff_ms"`
	MaxBackoffMs   int64          `json:"max_backoff_ms"`
	OrderBy        *string        `json:"order_by"`
	MaxInFlight    uint32         `json:"max_in_flight"`
	MaxDeadLetters uint32         `json:"max_dead_letters"`
	After          *uint64        `json:"after"`
	Max            *int           `json:"max"`
	WaitMs         int64          `json:"wait_ms"`
	Receipts       []string       `json:"receipts"`
	Action         string         `json:"action"`
	DelayMs        *int64         `json:"delay_ms"`
	Error          string         `json:"error"`
	Indexes        []uint64       `json:"indexes"`
	Concurrency    *int           `json:"concurrency"`
	JobTimeoutMs   int64          `json:"job_timeout_ms"`
	MaxLeased      *uint32        `json:"max_leased"`
	Rate           *float64       `json:"rate"`
	OnDeadLetter   string         `json:"on_dead_letter"`
	RunRedacted    *bool          `json:"run_redacted"`
	JobState       synod.JobState `json:"job_state"`
	IfAtMost       *uint32        `json:"if_at_most"`
	DueMs          *int64         `json:"due_ms"`
	Cancel         *cancellation  `json:"cancel"`

	MaxPerGroup        uint32            `json:"max_per_group"`
	DeadLetterType     *string           `json:"dead_letter_type"`
	DeadLetterTTLMs    *int64            `json:"dead_letter_ttl_ms"`
	Lease              []string          `json:"lease"`
	Queues             []string          `json:"queues"`
	Weights            map[string]uint32 `json:"weights"`
	SkipIfUnfinishedIn string            `json:"skip_if_unfinished_in"`
}

type cancellation struct {
	Queue   string
	Indexes []uint64
}

var onDeadLetter = map[string]synod.OnDeadLetter{"continue": synod.DeadLetterContinue, "block": synod.DeadLetterBlock}

func (c call) queue() *synod.Queue { return c.client.Queue(c.Name) }

// claimSource is what a queue and a set of queues have in common.
type claimSource interface {
	Claim(context.Context, int, time.Duration) ([]synod.Job, error)
	Work(context.Context, synod.Handler, ...synod.WorkOption) error
}

func (c call) claimSource() claimSource {
	switch {
	case c.Queues != nil:
		return c.client.QueueSet(c.Queues...)
	case c.Weights != nil:
		return c.client.WeightedQueueSet(c.Weights)
	}
	return c.queue()
}

func (c call) position() (options []synod.CreateOption) {
	if c.After != nil {
		options = append(options, synod.AfterIndex(*c.After))
	}
	return options
}

func queueCreate(c call) (any, error) {
	created, err := c.queue().Create(c.ctx, c.queueConfig(), c.position()...)
	return object{"created": created}, err
}

func (c call) queueConfig() synod.QueueConfig {
	var ttl *time.Duration
	if c.DeadLetterTTLMs != nil {
		ttl = new(milliseconds(*c.DeadLetterTTLMs))
	}
	var orderBy string
	var reset []string
	if c.OrderBy != nil {
		orderBy, reset = *c.OrderBy, []string{"order_by"}
	}
	return synod.QueueConfig{
		Query: c.Query.of(), Lease: milliseconds(c.LeaseMs), MaxAttempts: c.MaxAttempts, OrderBy: orderBy, Reset: reset,
		Backoff: milliseconds(c.BackoffMs), MaxBackoff: milliseconds(c.MaxBackoffMs),
		MaxInFlight: c.MaxInFlight, MaxDeadLetters: c.MaxDeadLetters,
		JobTimeout: milliseconds(c.JobTimeoutMs), MaxLeased: c.MaxLeased, Rate: c.Rate, OnDeadLetter: onDeadLetter[c.OnDeadLetter],
		RunRedacted: c.RunRedacted, MaxPerGroup: c.MaxPerGroup, DeadLetterType: c.DeadLetterType, DeadLetterTTL: ttl,
	}
}

func jobInfoJSON(job synod.JobInfo) object {
	return object{
		"entry": entryJSON(job.Entry), "state": job.State, "attempts": job.Attempts, "error": job.Error, "worker": job.Worker,
		"start_ms": timeJSON(job.StartTime), "next_ms": timeJSON(job.NextTime),
	}
}

func queueJobs(c call) (any, error) {
	options := synod.ListJobsOptions{State: c.JobState, Stream: orZero(c.Stream).tag, After: orZero(c.After), Limit: orZero(c.Limit)}
	jobs, err := c.queue().Jobs(c.ctx, options)
	return object{"jobs": listJSON(jobs, jobInfoJSON)}, err
}

func queueOutcome(c call) (any, error) {
	outcome, err := c.queue().Outcome(c.ctx, c.index(), c.Consistency.of())
	if outcome == "" {
		return object{}, err
	}
	return object{"outcome": outcome}, nil
}

func queueJob(c call) (any, error) {
	job, err := c.queue().Job(c.ctx, c.index(), c.Consistency.of())
	if job == nil {
		return object{}, err
	}
	return object{"job": jobInfoJSON(*job)}, nil
}

func (a *adapter) queueClaim(c call) (any, error) {
	limit := 1
	if c.Max != nil {
		limit = *c.Max
	}
	jobs, err := c.claimSource().Claim(c.ctx, limit, milliseconds(c.WaitMs))
	return object{"jobs": listJSON(jobs, func(job synod.Job) object {
		a.jobs.Store(job.Receipt, job)
		return object{
			"entry": entryJSON(job.Entry), "attempt": job.Attempt, "receipt": job.Receipt, "lease_ms": job.Lease.Milliseconds(),
			"stream_ended": job.StreamEnded, "queue": job.Queue,
		}
	})}, err
}

func (a *adapter) claimedJobs(receipts []string) (jobs []synod.Job) {
	for _, receipt := range receipts {
		job, _ := a.jobs.Load(receipt)
		jobs = append(jobs, job.(synod.Job))
	}
	return jobs
}

func queueSettle(c call) (any, error) {
	var jobs []synod.Job
	for _, receipt := range c.Receipts {
		jobs = append(jobs, synod.Job{Receipt: receipt})
	}
	var lost []string
	err := usage("no action: %s", c.Action)
	switch {
	case c.Action == "ack":
		lost, err = c.queue().Ack(c.ctx, jobs...)
	case c.Action == "fail" && c.DelayMs != nil:
		lost, err = c.queue().FailAfter(c.ctx, milliseconds(*c.DelayMs), c.Error, jobs...)
	case c.Action == "fail":
		lost, err = c.queue().Fail(c.ctx, c.Error, jobs...)
	case c.Action == "release":
		lost, err = c.queue().Release(c.ctx, jobs...)
	case c.Action == "snooze":
		lost, err = c.queue().Snooze(c.ctx, milliseconds(orZero(c.DelayMs)), jobs...)
	case c.Action == "extend":
		lost, err = c.queue().Extend(c.ctx, milliseconds(c.LeaseMs), jobs...)
	case c.Action == "dead_letter":
		lost, err = c.queue().DeadLetter(c.ctx, c.Error, jobs...)
	}
	return object{"lost": append([]string{}, lost...)}, err
}

func queueJSON(info synod.QueueInfo) object {
	return object{
		"name": info.Name, "backlog": info.Backlog, "leased": info.Leased, "retrying": info.Retrying,
		"estimated": info.Estimated, "outcomes_from": info.OutcomesFrom, "records": info.Records, "record_limit": info.RecordLimit,
		"max_in_flight": info.Config.MaxInFlight, "max_per_group": info.Config.MaxPerGroup, "dead_letter_type": info.Config.DeadLetterType,
		"dead_letters": info.DeadLetters, "acknowledged": info.Acknowledged, "oldest_index": info.OldestIndex,
		"stalled": info.Stalled, "lease_ms": info.Config.Lease.Milliseconds(), "max_attempts": info.Config.MaxAttempts,
		"order_by": info.Config.OrderBy, "paused": info.Paused, "scheduled": info.Scheduled, "cancelled": info.Cancelled,
		"job_timeout_ms": info.Config.JobTimeout.Milliseconds(), "max_leased": info.Config.MaxLeased, "rate": info.Config.Rate,
		"on_dead_letter": nameOf(onDeadLetter, info.Config.OnDeadLetter), "run_redacted": info.Config.RunRedacted,
		"dead_letter_ttl_ms": orZero(info.Config.DeadLetterTTL).Milliseconds(), "expired_dead_letters": info.ExpiredDeadLetters,
	}
}

func queueGet(c call) (any, error) {
	info, err := c.queue().Get(c.ctx, c.Consistency.of())
	return queueJSON(info), err
}

func queues(c call) (any, error) {
	all, err := c.client.Queues(c.ctx, c.Consistency.of())
	return object{"queues": listJSON(all, queueJSON)}, err
}

func countJSON(count int, err error) (any, error) { return object{"count": count}, err }

// testWorker is a worker whose handler does what the headers of its jobs say.
type testWorker struct {
	client *synod.Client
	stop   context.CancelFunc
	// done is closed when err is set.
	done chan struct{}
	err  error

	mu                                  sync.Mutex
	started, finished, maxRunning, lost int
}

func (a *adapter) startWorker(c call) *testWorker {
	var options []synod.WorkOption
	if c.Concurrency != nil {
		options = append(options, synod.WithConcurrency(*c.Concurrency))
	}
	ctx, stop := context.WithCancel(context.Background())
	worker := &testWorker{client: c.client, stop: stop, done: make(chan struct{})}
	a.worker.Store(worker)
	go func() {
		defer close(worker.done)
		worker.err = c.claimSource().Work(ctx, worker.handle, options...)
	}()
	return worker
}

func (w *testWorker) wait() (any, error) {
	<-w.done
	return w.state(), w.err
}

func (w *testWorker) state() object {
	w.mu.Lock()
	defer w.mu.Unlock()
	return object{"started": w.started, "finished": w.finished, "max_running": w.maxRunning, "lost": w.lost}
}

func (w *testWorker) handle(ctx context.Context, job synod.Job) error {
	w.mu.Lock()
	w.started++
	w.maxRunning = max(w.maxRunning, w.started-w.finished)
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.finished++; errors.Is(context.Cause(ctx), synod.ErrLeaseLost) {
			w.lost++
		}
	}()
	headers := job.Entry.Headers
	// A missing header is 0.
	sleep, _ := strconv.ParseInt(headers["sleep-ms"], 10, 64)
	failUntil, _ := strconv.ParseUint(headers["fail-until"], 10, 32)
	select {
	case <-time.After(milliseconds(sleep)):
	case <-ctx.Done():
		return ctx.Err()
	}
	switch {
	case uint64(job.Attempt) < failUntil:
		return fmt.Errorf("attempt %d failed", job.Attempt)
	case headers["snooze-ms"] != "":
		delay, _ := strconv.ParseInt(headers["snooze-ms"], 10, 64)
		return synod.Snooze(milliseconds(delay))
	case headers["progress"] != "":
		_, err := w.client.Append(ctx, nil, synod.WithTags(headers["progress"]), synod.WithLease(job))
		return err
	case headers["permanent"] != "":
		return synod.Permanent(errors.New(headers["permanent"]))
	case headers["unawaited"] != "":
		w.client.Stream(headers["unawaited"]).Submit(ctx, []synod.NewEntry{{}}, synod.WithExpectedVersion(0), synod.WithAck(job))
	case headers["result"] != "":
		_, err := w.client.Append(ctx, job.Entry.Payload, synod.WithTags(headers["result"]), synod.WithAck(job))
		return err
	}
	return nil
}

func queueCancel(c call) (any, error) {
	if c.JobState != "" {
		return countJSON(c.queue().CancelIf(c.ctx, c.JobState, c.Indexes...))
	}
	return countJSON(c.queue().Cancel(c.ctx, c.Indexes...))
}

func queueCancelAllDead(c call) (any, error) {
	if c.IfAtMost != nil {
		return countJSON(c.queue().CancelAllDeadIfAtMost(c.ctx, *c.IfAtMost))
	}
	return countJSON(c.queue().CancelAllDead(c.ctx))
}

func queueRetry(c call) (any, error) {
	if c.JobState != "" {
		return countJSON(c.queue().RetryIf(c.ctx, c.JobState, c.Indexes...))
	}
	return countJSON(c.queue().Retry(c.ctx, c.Indexes...))
}

func queueRetryAllDead(c call) (any, error) {
	if c.IfAtMost != nil {
		return countJSON(c.queue().RetryAllDeadIfAtMost(c.ctx, *c.IfAtMost))
	}
	return countJSON(c.queue().RetryAllDead(c.ctx))
}
