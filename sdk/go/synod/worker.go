package synod

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"synod.dev/sdk/go/synodpb"
)

const (
	// workerWait is how long a worker's claim waits. A worker that stops waits for the response.
	workerWait = time.Second
	// workerTimeout bounds such a claim, at first.
	workerTimeout = 5 * time.Second
	// outagePause precedes the release of a job after an outage, so that it does not run in a tight loop.
	outagePause = time.Second
	// stopTime is the least time that a handler has to return after its timeout. It has the length of a lease if that is more.
	stopTime = 5 * time.Second
)

// workerName is what a list of jobs shows as their worker: the host's name, which in a pod is the pod's.
var workerName = sync.OnceValue(func() string {
	// The name is optional.
	host, _ := os.Hostname()
	return strings.ToValidUTF8(host[:min(len(host), 64)], "")
})

// Handler does a job. Its context is cancelled, with the cause [ErrLeaseLost], if the job is cancelled or times out, or if
// its lease is lost or about to expire. It must then stop, because another worker may get the job.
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

type snoozeError struct{ delay time.Duration }

func (e snoozeError) Error() string { return fmt.Sprintf("the job is snoozed for %v", e.delay) }

// Snooze returns an error with which a [Handler] has its job run again after a delay, as for a Retry-After. That uses no
// attempt. The delay is clamped to the range from 0 to 24 h.
func Snooze(delay time.Duration) error { return snoozeError{min(max(delay, 0), 24*time.Hour)} }

// WorkOption changes how [Queue.Work] runs.
type WorkOption func(*worker)

// WithConcurrency runs up to this many handlers at once; by default 1.
func WithConcurrency(handlers int) WorkOption { return func(w *worker) { w.concurrency = handlers } }

type worker struct {
	queues      *QueueSet
	handler     Handler
	concurrency int
	// running has a token for each job in progress.
	running chan struct{}
	// claimTimeout is zero until a claim has failed. Only the goroutine that claims uses it.
	claimTimeout time.Duration
	// stop makes the worker start no more jobs.
	stop context.CancelFunc
	// hang is the error for a handler that has not returned after its timeout.
	hang atomic.Pointer[Error]
}

// Work calls the handler for each job, each on its own goroutine, and extends the leases meanwhile.
//
// A job is acknowledged when the handler returns nil. After a [Permanent] error it becomes a dead letter; after any other
// error, or a panic, it is retried. To have a result in the log exactly once, append it [WithAck]. If the error is that
// of an append which the log could not take, as on a full disk, the job has not used an attempt.
//
// When ctx ends, Work starts no more jobs, waits for the running handlers without cancelling them, and returns nil. It
// waits for a cluster that is unavailable, and returns other errors, such as [ErrNotFound]. Failed attempts are
// logged with log/slog.
//
// If a handler does not return after its job's timeout, Work finishes the other jobs and returns [ErrLeaseLost]. End the
// process then, because nothing else stops that goroutine.
func (q *Queue) Work(ctx context.Context, handler Handler, options ...WorkOption) error {
	return q.client.QueueSet(q.name).Work(ctx, handler, options...)
}

// Work is like [Queue.Work]. The queues share the worker's concurrency.
func (s *QueueSet) Work(ctx context.Context, handler Handler, options ...WorkOption) error {
	w := &worker{queues: s, handler: handler, concurrency: 1}
	if err := cmp.Or(validContext(ctx), s.validate(), applyOptions(w, options)); err != nil {
		return err
	}
	if handler == nil {
		return nilArgument("handler")
	}
	if w.concurrency < 1 {
		return invalid("WithConcurrency must be at least 1, not %d", w.concurrency)
	}
	w.running = make(chan struct{}, w.concurrency)
	ctx, w.stop = context.WithCancel(ctx)
	err := w.runUntilStopped(ctx)
	if hang := w.hang.Load(); hang != nil {
		return hang
	}
	return err
}

// runUntilStopped claims and starts jobs, and at the end waits for those that do not hang.
func (w *worker) runUntilStopped(ctx context.Context) error {
	var handlers sync.WaitGroup
	defer handlers.Wait()
	defer w.stop()
	for {
		jobs, err := w.claim(ctx)
		if len(jobs) == 0 {
			return err
		}
		for _, job := range jobs {
			w.running <- struct{}{}
			handlers.Go(func() {
				defer func() { <-w.running }()
				w.process(ctx, job)
			})
		}
	}
}

// claim returns as many jobs as can start now; none if ctx has ended or a claim has failed permanently.
func (w *worker) claim(ctx context.Context) ([]Job, error) {
	client, delays, isFailing := w.queues.client, newBackoff(), false
	// Only this goroutine adds tokens, so the slot that this waits for stays free.
	w.running <- struct{}{}
	<-w.running
	pending := w.queues.newClaim()
	defer pending.close()
	for ctx.Err() == nil {
		free := min(w.concurrency-len(w.running), requestJobs)
		timeout := max(w.claimTimeout, workerTimeout)
		attempt, cancel := context.WithTimeout(client.ctx, timeout)
		request := pending.request(free, workerWait)
		sentAt := time.Now()
		response, err := client.queues.Claim(attempt, request)
		cancel()
		pending.noteResponse(response)
		switch {
		case client.ctx.Err() != nil:
			return nil, closed()
		case len(response.GetJobs()) > 0:
			jobs := w.queues.jobsOf(response)
			for at := range jobs {
				jobs[at].leasedAt = sentAt.Add(response.GetWaited().AsDuration())
			}
			return jobs, nil
		case err == nil:
			delays, isFailing = newBackoff(), false
			continue
		}
		failure := failed(err)
		w.claimTimeout = nextTimeout(timeout, failure)
		if failure.final() {
			return nil, failure
		}
		if !isFailing {
			slog.Warn("synod: cannot claim jobs, retrying", "queue", strings.Join(w.queues.names, ", "), "error", failure)
		}
		isFailing = true
		sleep(client.ctx, delays.after(failure.RetryAfter))
	}
	return nil, nil
}

// leaseDeadline is when a handler is told to stop. The rest of the lease is its time for that, and covers the drift of the
// clocks.
func leaseDeadline(job Job, leasedAt time.Time) time.Time { return leasedAt.Add(job.Lease / 10 * 9) }

// release gives a job back without using an attempt.
func release() *synodpb.SettleRequest { return releaseAfter(0) }

func releaseAfter(delay time.Duration) *synodpb.SettleRequest {
	action := &synodpb.SettleRequest_Release{Delay: optionalDuration(delay)}
	return &synodpb.SettleRequest{Action: &synodpb.SettleRequest_Release_{Release: action}}
}

// process runs a job and settles it. The context ends when the worker stops.
func (w *worker) process(working context.Context, job Job) {
	job.acks = &ackingAppends{}
	log := slog.With("queue", job.Queue, "index", job.Entry.Index, "attempt", job.Attempt)
	ctx, request := context.WithoutCancel(working), release()
	if time.Now().After(leaseDeadline(job, job.leasedAt)) {
		log.Warn("synod: the job arrived too late for its lease")
	} else if working.Err() == nil {
		request = w.run(ctx, job, log)
	}
	// A receipt outlives its lease, so this is retried until the worker stops.
	for delays := newBackoff(); request != nil && !job.acks.hasAcked(); time.Sleep(delays.after(0)) {
		_, err := w.queues.client.Queue(job.Queue).settle(ctx, request, nil, []Job{job})
		if err == nil {
			return
		}
		if failed(err).final() || working.Err() != nil {
			log.Warn("synod: cannot settle the job, so it may be delivered again", "error", err)
			return
		}
	}
}

// run calls the handler while it extends the lease, and returns how to settle the job, if at all.
func (w *worker) run(ctx context.Context, job Job, log *slog.Logger) *synodpb.SettleRequest {
	leased, cancel := context.WithCancelCause(ctx)
	var extender sync.WaitGroup
	var afterLoss *synodpb.SettleRequest
	extender.Go(func() {
		if afterLoss = w.keepLease(leased, job); leased.Err() == nil && !job.acks.hasAcked() {
			cancel(ErrLeaseLost)
			log.Warn("synod: the job has lost its lease")
		}
	})
	result := make(chan error, 1)
	go w.handle(leased, job, log, result)
	var failure error
	select {
	case failure = <-result:
	case <-time.After(time.Until(job.leasedAt.Add(job.Timeout + max(job.Lease, stopTime)))):
		// Each further attempt at the job would take another slot.
		log.Error("synod: the handler has not stopped after its timeout, so the worker ends when its other jobs are finished")
		const text = "the handler of job %d in the queue %s has not stopped after its timeout: restart the process"
		w.hang.Store(local(ErrLeaseLost, text, job.Entry.Index, job.Queue).about(ResourceJob))
		w.stop()
		cancel(ErrLeaseLost)
	}
	cancel(nil)
	extender.Wait()
	// A handler that was told to stop may return nil without having done the job.
	if context.Cause(leased) == ErrLeaseLost {
		return afterLoss
	}
	if failure == nil {
		return &synodpb.SettleRequest{Action: &synodpb.SettleRequest_Ack_{Ack: &synodpb.SettleRequest_Ack{}}}
	}
	if snooze, ok := errors.AsType[snoozeError](failure); ok {
		return releaseAfter(snooze.delay)
	}
	log.Warn("synod: the job failed", "error", failure)
	text := errorText(describeFailure(failure))
	if _, ok := errors.AsType[permanentError](failure); ok {
		return &synodpb.SettleRequest{Action: &synodpb.SettleRequest_DeadLetter_{DeadLetter: &synodpb.SettleRequest_DeadLetter{Error: text}}}
	}
	if isOutage(failure) {
		time.Sleep(outagePause)
		return release()
	}
	return &synodpb.SettleRequest{Action: &synodpb.SettleRequest_Fail_{Fail: &synodpb.SettleRequest_Fail{Error: text}}}
}

// isOutage reports whether an append failed because the log could not take it, and not because the handler had cancelled it
// or had used up its time before.
func isOutage(failure error) bool {
	err, ok := errors.AsType[*Error](failure)
	if !ok || errors.Is(err, context.Canceled) || err.Reason == ErrDeadline && err.Outcome == ErrNotAppended {
		return false
	}
	return err.Outcome != "" && !err.final()
}

// describeFailure puts the type of an error before its message, unless that is a plain error or a wrapper.
func describeFailure(failure error) string {
	kind := fmt.Sprintf("%T", failure)
	if strings.HasPrefix(kind, "*errors.") || strings.HasPrefix(kind, "*fmt.") || kind == "synod.permanentError" {
		return failure.Error()
	}
	return kind + ": " + failure.Error()
}

// placeOfPanic returns the innermost frame outside the runtime. A deferred function calls it during the panic.
func placeOfPanic() string {
	callers := make([]uintptr, 16)
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers)])
	for {
		frame, more := frames.Next()
		if !more || !strings.HasPrefix(frame.Function, "runtime.") && !strings.HasPrefix(frame.Function, "internal/") {
			return fmt.Sprintf("%s:%d in %s", path.Base(frame.File), frame.Line, path.Base(frame.Function))
		}
	}
}

// handle calls the handler, waits for the appends that acknowledge its job, and sends the first error to result.
func (w *worker) handle(ctx context.Context, job Job, log *slog.Logger, result chan<- error) {
	err := errors.New("the handler has ended its goroutine")
	defer func() {
		if cause := recover(); cause != nil {
			log.Error("synod: the handler panicked", "panic", cause, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v\n%s", cause, placeOfPanic())
		}
		result <- cmp.Or(err, job.acks.wait())
	}()
	err = w.handler(ctx, job)
}

// keepLease extends the lease until ctx ends, the attempt times out, or the lease is lost or about to expire. It returns how
// to settle the job then.
func (w *worker) keepLease(ctx context.Context, job Job) *synodpb.SettleRequest {
	ctx, cancel := context.WithDeadline(ctx, job.leasedAt.Add(job.Timeout-min(job.Lease, job.Timeout)/10))
	defer cancel()
	for leasedAt := job.leasedAt; sleep(ctx, time.Until(leasedAt.Add(job.Lease/3))); {
		deadline := leaseDeadline(job, leasedAt)
		// If this process has stalled, the job may be the cause, so its attempt counts.
		if time.Now().After(deadline) {
			return nil
		}
		var err error
		if leasedAt, err = w.extend(ctx, job, deadline); err != nil && ctx.Err() == nil {
			// Also with a lost receipt: the group of a cancelled job waits for this.
			return release()
		}
	}
	<-ctx.Done()
	return &synodpb.SettleRequest{Action: &synodpb.SettleRequest_Fail_{Fail: &synodpb.SettleRequest_Fail{Error: "the attempt timed out"}}}
}

// extend returns the earliest start of the new lease, or ErrLeaseLost if the receipt can no longer be used.
func (w *worker) extend(ctx context.Context, job Job, deadline time.Time) (time.Time, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for delays := newBackoff(); !job.acks.hasAcked(); {
		sentAt := time.Now()
		lost, err := w.queues.client.Queue(job.Queue).Extend(ctx, job.Lease, job)
		if err == nil && len(lost) == 0 {
			return sentAt, nil
		}
		// An append that acknowledges the job also invalidates its receipt.
		if err == nil && !job.acks.mayHaveAcked() || err != nil && failed(err).final() {
			break
		}
		if !sleep(ctx, delays.after(0)) {
			<-ctx.Done()
			return time.Time{}, ctx.Err()
		}
	}
	return time.Time{}, ErrLeaseLost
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

// wait waits for those whose outcome the handler has not seen, so that a job is not acknowledged without its result.
func (a *ackingAppends) wait() (err error) {
	a.mu.Lock()
	unseen := slices.DeleteFunc(slices.Clone(a.appends), func(pending *Pending) bool { return pending.isRetrieved.Load() })
	a.mu.Unlock()
	for _, pending := range unseen {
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

// hasAcked reports whether one of them has succeeded.
func (a *ackingAppends) hasAcked() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(a.appends, func(pending *Pending) bool { return pending.ended() && pending.err == nil })
}
