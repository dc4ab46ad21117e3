package synod

import (
	"cmp"
	"container/list"
	"context"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"

	"synod.dev/sdk/go/synodpb"
)

const (
	// openTimeout is how long a member may take to open a session, at first. A member without a leader says so when
	// this has passed, which is before the deadline of most appends that wait for the session.
	openTimeout = 2 * time.Second
	// closeTimeout is how long a member may take to close a session.
	closeTimeout = 5 * time.Second
	// streamRequests bounds the requests without a response. Each is an HTTP/2 frame, and the member's flood protection
	// closes a connection with many more small frames that it has not read yet.
	streamRequests = 1_024
	// keyedBytes bounds the bytes in flight of appends that have keys.
	keyedBytes = 16 << 20
)

// appender owns the append stream that all goroutines share. One goroutine sends what ordered says, another reads the
// responses; both work under the lock, and never wait for the network while they hold it.
type appender struct {
	log synodpb.LogClient
	// wake has a token if there may be something to send.
	wake    chan struct{}
	started sync.Once
	// appends counts the appends that have not ended, tasks the goroutines.
	appends, tasks sync.WaitGroup
	// ctx ends when Close has waited for the appends.
	ctx  context.Context
	stop context.CancelFunc

	mu      sync.Mutex
	ordered ordered
	// timeouts are those of the appends in ordered whose contexts have no deadline.
	timeouts timeouts
	// keyed are appends with keys that wait to be sent.
	keyed []*attempt
	// freeBytes is what appends with keys may still have in flight.
	freeBytes int
	// waiting are the requests that are sent and have no response, by their ids.
	waiting map[uint64][]outgoing
	// lingerUntil is when appends stop waiting for a response. isLingering: the sender wakes by then.
	lingerUntil time.Time
	isLingering bool
	lastID      uint64
	stream      appendStream
	connecting  bool
	opening     bool
	openTimeout time.Duration // zero until an attempt has failed
	closing     bool
	// sessionUsedAt: the session was last used no earlier.
	sessionUsedAt time.Time
	// retryAt: nothing of the session is sent before.
	retryAt time.Time
	delays  backoff
}

// appendStream has the codec of groups: send a groupRequest with SendMsg.
type appendStream = grpc.BidiStreamingClient[synodpb.AppendStreamRequest, synodpb.AppendStreamResponse]

// attempt is one attempt of an append with a key. The appender's lock guards its fields.
type attempt struct {
	request  *encodedAppend
	deadline time.Time
	done     chan struct{}
	result   result
	// sent: it is taken from the queue. gone: its caller does not wait any more.
	sent, gone bool
}

// result is the outcome of an attempt.
type result struct {
	appended Appended
	err      *Error
	// left is false if the request was certainly not sent.
	left bool
}

func (a *attempt) end(result result) {
	a.result = result
	close(a.done)
}

func newAppender(log synodpb.LogClient) *appender {
	ctx, stop := context.WithCancel(context.Background())
	a := &appender{
		log: log, wake: make(chan struct{}, 1), ctx: ctx, stop: stop,
		ordered: newOrdered(), freeBytes: keyedBytes, waiting: map[uint64][]outgoing{}, delays: appendBackoff(),
	}
	a.timeouts.onExpiry = a.expire
	return a
}

func appendBackoff() backoff {
	return backoff{next: 10 * time.Millisecond, most: 500 * time.Millisecond}
}

func (a *appender) signal() {
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

// push queues an append without a key: its position in the queue is its position in the log. For one with a key it returns
// the task that appends it.
func (a *appender) push(ctx context.Context, job job) (task func()) {
	caller := job.caller
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closing {
		caller.finish(Appended{}, closed().with(ErrNotAppended))
		return nil
	}
	a.started.Do(func() { a.tasks.Go(a.run) })
	a.appends.Add(1)
	if job.request.hasKey {
		caller.cancel = a.appends.Done
		ctx, cancel := context.WithDeadline(ctx, caller.expiry)
		caller.interrupt = cancel
		return func() {
			defer cancel()
			caller.finish(a.byKey(ctx, job))
		}
	}
	if !a.ordered.hasWork() {
		a.replaceIdleSession(time.Now())
	}
	a.ordered.waiting = append(a.ordered.waiting, job)
	a.watch(ctx, caller)
	if !a.isLingering {
		a.signal()
	}
	return nil
}

// watch fails an append when its context ends, or else after the client's timeout. A derived context would cost more
// than the rest of a small append.
func (a *appender) watch(ctx context.Context, caller *Pending) {
	var timeout *list.Element
	if _, ok := ctx.Deadline(); !ok {
		timeout = a.timeouts.add(caller)
	}
	stop := func() bool { return false }
	if ctx.Done() != nil {
		stop = context.AfterFunc(ctx, func() { a.giveUp(caller, ctx.Err()) })
	}
	// Only ordered finishes this append, so the lock is held.
	caller.cancel = func() {
		if stop(); timeout != nil {
			a.timeouts.remove(timeout)
		}
		a.appends.Done()
	}
}

// giveUp fails an append without a key, unless it has ended.
func (a *appender) giveUp(caller *Pending, cause error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ordered.giveUp(caller, cause)
	a.signal()
}

// expire fails the appends whose timeouts have passed. The sender cannot do that, because flow control may block it.
func (a *appender) expire() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, caller := range a.timeouts.takeExpired() {
		a.ordered.giveUp(caller, context.DeadlineExceeded)
	}
	a.signal()
}

// run sends until the client is closed.
func (a *appender) run() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for a.ctx.Err() == nil {
		requests, stream, wait := a.advance()
		for at, request := range requests {
			if stream.SendMsg(request) != nil {
				// The receiver gets the cause. What was not sent can be retried safely.
				a.unsent(requests[at:])
				break
			}
		}
		if len(requests) > 0 {
			continue
		}
		timer.Reset(wait)
		select {
		case <-a.wake:
		case <-timer.C:
		case <-a.ctx.Done():
		}
	}
}

// advance starts what has to be started, and returns what can be sent now, or how long to wait if nothing can.
func (a *appender) advance() ([]*groupRequest, appendStream, time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	held := a.retryAt.After(now)
	if a.ordered.needsSession() && !a.opening && !held {
		a.opening = true
		a.tasks.Go(a.openSession)
	}
	wanted := len(a.keyed) > 0 || (a.ordered.hasWork() && !held)
	if wanted && a.stream == nil && !a.connecting {
		a.connecting = true
		a.tasks.Go(a.connect)
	}
	a.isLingering = wanted && len(a.waiting) >= eagerGroups && now.Before(a.lingerUntil)
	if a.isLingering {
		return nil, nil, a.lingerUntil.Sub(now)
	}
	var requests []*groupRequest
	for ready := a.takeReady(now, held); len(ready) > 0; {
		length := groupLength(ready, now)
		a.lastID++
		a.waiting[a.lastID] = ready[:length]
		requests = append(requests, newGroupRequest(a.lastID, ready[:length], now))
		ready, a.lingerUntil = ready[length:], now.Add(linger)
	}
	wait := time.Hour
	if held {
		wait = a.retryAt.Sub(now)
	}
	return requests, a.stream, wait
}

// takeReady returns the appends that can be sent now. Each of them might need a message of its own.
func (a *appender) takeReady(now time.Time, isSessionHeld bool) []outgoing {
	if a.stream == nil {
		return nil
	}
	room := streamRequests - len(a.waiting)
	ready := make([]outgoing, 0, min(len(a.keyed)+len(a.ordered.waiting), len(a.keyed)+a.ordered.room(), room))
	for len(a.keyed) > 0 && len(ready) < room {
		attempt := a.keyed[0]
		a.keyed = a.keyed[1:]
		if attempt.gone || !now.Before(attempt.deadline) {
			continue
		}
		attempt.sent = true
		ready = append(ready, outgoing{request: attempt.request, deadline: attempt.deadline, keyed: attempt})
	}
	for !isSessionHeld && len(ready) < room {
		next := a.ordered.take(now)
		if next.request == nil {
			break
		}
		ready = append(ready, next)
	}
	return ready
}

// open returns a stream once the member has accepted it for the client's log. Nothing is sent before, so the appends
// that wait for a rejected stream are certainly not appended.
func (a *appender) open(ctx context.Context) (appendStream, error) {
	stream, err := a.log.AppendStream(ctx, withGroupCodec)
	if err != nil {
		return nil, err
	}
	headers, err := stream.Header()
	switch {
	case err != nil:
		return nil, err
	case headers == nil:
		_, err = stream.Recv()
		return nil, cmp.Or[error](err, local(ErrTransport, "the member sent no headers"))
	case logIDIn(headers) == "":
		return nil, noLog()
	}
	return stream, nil
}

// connect runs one stream.
func (a *appender) connect() {
	ctx, cancel := context.WithCancel(a.ctx)
	defer cancel()
	stream, err := a.open(ctx)
	a.mu.Lock()
	a.connecting = false
	if err == nil {
		a.stream = stream
	} else {
		failure := failed(err)
		for _, attempt := range a.keyed {
			attempt.end(result{err: failure})
		}
		a.keyed = nil
		a.disconnect(failure)
	}
	a.mu.Unlock()
	a.signal()
	if err == nil {
		a.receive(stream)
	}
}

// receive reads the responses of one stream until it breaks.
func (a *appender) receive(stream appendStream) {
	for {
		response, err := stream.Recv()
		a.mu.Lock()
		if err != nil {
			failure := local(ErrTransport, "the member ended the stream")
			if err != io.EOF {
				failure = failed(err)
			}
			a.disconnect(failure)
			a.mu.Unlock()
			a.signal()
			return
		}
		a.take(response)
		more := a.ordered.hasWork() || len(a.keyed) > 0
		a.mu.Unlock()
		if more {
			a.signal()
		}
	}
}

func (a *appender) take(response *synodpb.AppendStreamResponse) {
	group := a.waiting[response.GetRequestId()]
	delete(a.waiting, response.GetRequestId())
	for at, sent := range group {
		a.deliver(sent, resultAt(response, at, len(group)))
	}
}

// deliver ends an attempt.
func (a *appender) deliver(sent outgoing, outcome result) {
	if outcome.err == nil {
		a.delays = appendBackoff()
	}
	switch {
	case sent.keyed != nil:
		sent.keyed.end(outcome)
	case outcome.err == nil:
		a.follow(a.ordered.appended(sent.sequence, outcome.appended))
	default:
		a.follow(a.ordered.failed(sent.sequence, outcome.err, outcome.left, time.Now()))
	}
}

// unsent requeues requests that could not be sent.
func (a *appender) unsent(requests []*groupRequest) {
	a.mu.Lock()
	defer a.mu.Unlock()
	failure := local(ErrTransport, "the connection broke")
	for _, request := range requests {
		for _, unsent := range a.waiting[request.id] {
			a.deliver(unsent, result{err: failure})
		}
		delete(a.waiting, request.id)
	}
}

func (a *appender) follow(next next) {
	if next.pause {
		a.hold(next.hint)
	}
}

// hold pauses the appends of the session.
func (a *appender) hold(hint time.Duration) { a.retryAt = time.Now().Add(a.delays.after(hint)) }

func (a *appender) disconnect(err *Error) {
	a.stream = nil
	for _, group := range a.waiting {
		for _, sent := range group {
			if sent.keyed != nil {
				sent.keyed.end(result{err: err.with(ErrOutcomeUnknown), left: true})
			}
		}
	}
	clear(a.waiting)
	a.ordered.cut(err)
	if err.endsAppends() {
		a.ordered.abandon(err)
	}
	a.hold(0)
}

// maxSessionIdle is the idle time after which a session is replaced (docs: design/appends.md, "Idle sessions").
const maxSessionIdle = 10 * time.Minute

// replaceIdleSession gives up a session that the log may have forgotten, before the first append after a pause.
func (a *appender) replaceIdleSession(now time.Time) {
	if !a.sessionUsedAt.IsZero() && now.Sub(a.sessionUsedAt) > maxSessionIdle {
		a.ordered.session = 0
	}
	a.sessionUsedAt = now
}

func (a *appender) openSession() {
	// Only one attempt runs at a time, so the field needs no lock.
	timeout := max(a.openTimeout, openTimeout)
	ctx, cancel := context.WithTimeout(a.ctx, timeout)
	defer cancel()
	opened, err := a.log.OpenSession(ctx, &synodpb.OpenSessionRequest{})
	a.mu.Lock()
	defer a.mu.Unlock()
	defer a.signal()
	a.opening = false
	if err == nil {
		a.ordered.opened(opened.GetSession())
		return
	}
	failure := failed(err)
	// It starts at half of the least timeout, so the first retry is as short as the first attempt: after a leader is
	// lost, that retry reports the cause.
	a.openTimeout = nextTimeout(max(a.openTimeout, openTimeout/2), failure)
	outcome := ErrNotAppended
	if failure.Reason == ErrTransport || failure.Reason == ErrDeadline {
		// The next attempt may succeed.
		outcome = ErrOutcomeUnknown
	}
	if a.ordered.notOpened(failure.with(outcome)) {
		a.hold(failure.RetryAfter)
	}
}

// byKey appends with a key, and retries until the deadline.
func (a *appender) byKey(ctx context.Context, job job) (Appended, error) {
	request, deadline := job.request, job.caller.deadline
	maybe := false
	delays := appendBackoff()
	var failure *Error
	for {
		if attempt := a.enqueue(request, deadline); attempt != nil {
			result := a.await(ctx, attempt)
			if result.err == nil {
				return result.appended, nil
			}
			// An attempt that was never sent says less than the one before it.
			if result.left || ctx.Err() == nil || failure == nil {
				failure = result.err
			}
			if result.left {
				switch classify(failure, request.hasAck) {
				case decided, reused:
					// The log does not record these rejections, so an earlier attempt may still be appended.
					isOutOfRange := failure.Reason == ErrBeyondTail || failure.Reason == ErrCompacted
					return Appended{}, finalError(failure, maybe && isOutOfRange)
				case forgotten:
					return Appended{}, failure.with(ErrOutcomeUnknown)
				case rejected:
					return Appended{}, finalError(failure, maybe)
				case ambiguous:
					maybe = true
				}
			}
		} else if failure == nil {
			failure = neverSent()
		}
		if failure.endsAppends() {
			return Appended{}, finalError(failure, maybe)
		}
		if delay := delays.after(failure.RetryAfter); time.Until(deadline) <= delay || !a.sleep(ctx, delay) {
			if a.ctx.Err() != nil {
				return Appended{}, finalError(closed(), maybe)
			}
			return Appended{}, finalError(failure, maybe).because(cmp.Or(ctx.Err(), context.DeadlineExceeded))
		}
	}
}

// sleep also ends when the appender stops.
func (a *appender) sleep(ctx context.Context, span time.Duration) bool {
	ctx, unlink := linked(ctx, a.ctx)
	defer unlink()
	return sleep(ctx, span)
}

// enqueue queues one attempt. It returns nil if too many bytes are in flight.
func (a *appender) enqueue(request *encodedAppend, deadline time.Time) *attempt {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.freeBytes < request.size {
		return nil
	}
	a.freeBytes -= request.size
	attempt := &attempt{request: request, deadline: deadline, done: make(chan struct{})}
	a.keyed = append(a.keyed, attempt)
	if !a.isLingering {
		a.signal()
	}
	return attempt
}

// await returns the outcome of an attempt, or what is known of it when the context ends.
func (a *appender) await(ctx context.Context, attempt *attempt) result {
	select {
	case <-attempt.done:
	case <-ctx.Done():
	case <-a.ctx.Done():
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.freeBytes += attempt.request.size
	select {
	case <-attempt.done:
		return attempt.result
	default:
	}
	attempt.gone = true
	if attempt.sent {
		return result{err: noResponse().with(ErrOutcomeUnknown), left: true}
	}
	return result{err: neverSent()}
}

// close waits for the appends in flight until the timeout, and closes the session. One that stays open expires.
func (a *appender) close(timeout time.Duration) {
	deadline := time.Now().Add(timeout)
	a.mu.Lock()
	a.closing = true
	a.mu.Unlock()
	var session uint64
	abandon := sync.OnceFunc(func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		session = a.ordered.session
		a.ordered.abandon(closed())
		a.timeouts.stop()
		a.stop()
	})
	timer := time.AfterFunc(timeout, abandon)
	a.appends.Wait()
	timer.Stop()
	abandon()
	a.tasks.Wait()
	if session != 0 {
		ctx, cancel := context.WithTimeout(context.Background(), min(time.Until(deadline), closeTimeout))
		defer cancel()
		_, _ = a.log.CloseSession(ctx, &synodpb.CloseSessionRequest{Session: session})
	}
}
