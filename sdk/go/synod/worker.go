package synod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"synod.dev/sdk/go/synodpb"
)

const (
	// workerWait is how long a worker's claim waits. A cancelled claim could waste an attempt of a job, so a worker that
	// stops waits for it.
	workerWait = time.Second
	// workerTimeout bounds such a claim.
	workerTimeout = 5 * time.Second
)

// Handler does a job. Its context is cancelled, with the cause [ErrLeaseLost], if the job's receipt is no longer valid.
type Handler func(ctx context.Context, job Job) error

type permanentError struct{ error }

func (e permanentError) Unwrap() error { return e.error }

// Permanent wraps the error of a job that cannot succeed. If a [Handler] returns it, the job becomes a dead letter at once.
// Permanent(nil) is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanentError{err}
}

// WorkOption changes how [Queue.Work] runs.
type WorkOption func(*worker)

// WithConcurrency runs up to this many handlers at once; by default 1.
func WithConcurrency(handlers int) WorkOption { return func(w *worker) { w.concurrency = handlers } }

type worker struct {
	queue       *Queue
	handler     Handler
	concurrency int
	// running has a token for each job in progress.
	running chan struct{}
}

// Work calls the handler for each job, each on its own goroutine, and extends the leases meanwhile.
//
// A job is acknowledged when the handler returns nil. After a [Permanent] error it becomes a dead letter; after any other
// error, or a panic, it is retried. To have a result in the log exactly once, append it [WithAck].
//
// When ctx ends, Work claims no more jobs, waits for the running handlers without cancelling them, and returns nil. It
// waits for a cluster that is unavailable, and returns other errors, such as [ErrUnknownQueue]. Failed attempts are
// logged with log/slog.
func (q *Queue) Work(ctx context.Context, handler Handler, options ...WorkOption) error {
	w := &worker{queue: q, handler: handler, concurrency: 1}
	if err := cmp.Or(validContext(ctx), validText("the name of the queue", q.name), applyOptions(w, options)); err != nil {
		return err
	}
	if handler == nil {
		return nilArgument("handler")
	}
	if w.concurrency < 1 {
		return invalid("WithConcurrency must be at least 1, not %d", w.concurrency)
	}
	w.running = make(chan struct{}, w.concurrency)
	var handlers sync.WaitGroup
	defer handlers.Wait()
	for {
		jobs, err := w.claim(ctx)
		if len(jobs) == 0 {
			return err
		}
		for _, job := range jobs {
			w.running <- struct{}{}
			handlers.Go(func() {
				defer func() { <-w.running }()
				w.process(context.WithoutCancel(ctx), job)
			})
		}
	}
}

// claim returns as many jobs as can start now; none if ctx has ended or a claim has failed permanently.
func (w *worker) claim(ctx context.Context) ([]Job, error) {
	client, delays, isFailing := w.queue.client, newBackoff(), false
	// Only this goroutine adds tokens, so the slot that this waits for stays free.
	w.running <- struct{}{}
	<-w.running
	for ctx.Err() == nil {
		free := min(w.concurrency-len(w.running), requestJobs)
		attempt, cancel := context.WithTimeout(client.ctx, workerTimeout)
		request := &synodpb.ClaimRequest{Name: w.queue.name, Max: uint32(free), Wait: durationpb.New(workerWait)}
		response, err := client.queues.Claim(attempt, request)
		cancel()
		switch {
		case client.ctx.Err() != nil:
			return nil, closed()
		case len(response.GetJobs()) > 0:
			return w.queue.jobsOf(response), nil
		case err == nil:
			delays, isFailing = newBackoff(), false
			continue
		}
		failure := failed(err)
		if !failure.retryable() {
			return nil, failure
		}
		if !isFailing {
			slog.Warn("synod: cannot claim jobs, retrying", "queue", w.queue.name, "error", failure)
		}
		isFailing = true
		sleep(client.ctx, delays.after(failure.RetryAfter))
	}
	return nil, nil
}

// process runs the handler while it extends the lease, and settles the job.
func (w *worker) process(ctx context.Context, job Job) {
	job.acks = &ackingAppends{}
	log := slog.With("queue", job.Queue, "index", job.Entry.Index, "attempt", job.Attempt)
	leased, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var extender sync.WaitGroup
	extender.Go(func() {
		if w.extendUntilLost(leased, job, log) {
			log.Warn("synod: the job has lost its lease")
			cancel(ErrLeaseLost)
		}
	})
	failure := w.handle(leased, job, log)
	failure = cmp.Or(failure, job.acks.wait())
	cancel(nil)
	extender.Wait()
	if context.Cause(leased) == ErrLeaseLost {
		return
	}
	if failure != nil {
		log.Warn("synod: the job failed", "error", failure)
	}
	var err error
	switch _, isPermanent := errors.AsType[permanentError](failure); {
	case job.acks.mayHaveAcked():
	case failure == nil:
		_, err = w.queue.Ack(ctx, job)
	case isPermanent:
		_, err = w.queue.DeadLetter(ctx, failure.Error(), job)
	default:
		_, err = w.queue.Retry(ctx, failure.Error(), job)
	}
	if err != nil {
		log.Warn("synod: cannot settle the job, so it may be delivered again", "error", err)
	}
}

func (w *worker) handle(ctx context.Context, job Job, log *slog.Logger) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			log.Error("synod: the handler panicked", "panic", cause, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	return w.handler(ctx, job)
}

// extendUntilLost extends the lease until ctx ends, and returns true if the lease is lost before.
func (w *worker) extendUntilLost(ctx context.Context, job Job, log *slog.Logger) bool {
	for sleep(ctx, job.Lease/3) {
		attempt, cancel := context.WithTimeout(ctx, job.Lease)
		lost, err := w.queue.Extend(attempt, job.Lease, job)
		cancel()
		switch {
		case ctx.Err() != nil:
		case err != nil:
			log.Warn("synod: cannot extend the lease, so the job may be delivered again", "error", err)
		// An append that acknowledges the job also invalidates its receipt.
		case len(lost) > 0 && !job.acks.mayHaveAcked():
			return true
		}
	}
	return false
}

// ackingAppends are the appends that have a worker's job in [WithAck].
type ackingAppends struct {
	mu      sync.Mutex
	appends []*Pending
}

func (a *ackingAppends) add(pending *Pending) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.appends = append(a.appends, pending)
}

// wait waits for those that the handler has left in flight, so that a job is not acknowledged without its result.
func (a *ackingAppends) wait() (err error) {
	a.mu.Lock()
	inFlight := slices.DeleteFunc(slices.Clone(a.appends), (*Pending).ended)
	a.mu.Unlock()
	for _, pending := range inFlight {
		_, failure := pending.Wait()
		err = cmp.Or(err, failure)
	}
	return err
}

// mayHaveAcked reports whether one of them has succeeded or is in flight.
func (a *ackingAppends) mayHaveAcked() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(a.appends, func(pending *Pending) bool { return !pending.ended() || pending.err == nil })
}
