package synod

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
)

const (
	firstDelay = 20 * time.Millisecond
	maxDelay   = time.Second
	// attemptTimeout bounds a first attempt, so that a request to a member that hangs is sent again.
	attemptTimeout = 10 * time.Second
	// maxAttemptTimeout bounds any attempt.
	maxAttemptTimeout = time.Minute
	// A member may need longer than shortTimeout for a response.
	shortTimeout = time.Second
)

// backoff is exponential backoff with jitter.
type backoff struct {
	next, most time.Duration
}

func newBackoff() backoff { return backoff{next: firstDelay, most: maxDelay} }

// after returns the next delay, which is at least the member's hint.
func (b *backoff) after(hint time.Duration) time.Duration {
	least := max(hint, b.next)
	b.next = min(b.next*2, b.most)
	return least + rand.N(least/2+1)
}

// wait returns nil when it is time to retry after a failure, or else the final error.
func (b *backoff) wait(ctx context.Context, failure *Error) *Error {
	retryable := failure.retryable()
	switch {
	case retryable && sleep(ctx, b.after(failure.RetryAfter)):
		return nil
	case ctx.Err() == context.Canceled:
		return interrupted(ctx)
	case retryable:
		return failure.because(context.DeadlineExceeded)
	}
	return failure
}

// sleep returns false if the context ends before the time has passed, or would end.
func sleep(ctx context.Context, span time.Duration) bool {
	if end, ok := ctx.Deadline(); ctx.Err() != nil || ok && time.Until(end) <= span {
		return false
	}
	select {
	case <-time.After(span):
		return true
	case <-ctx.Done():
		return false
	}
}

// abort is the cause of a context that this package has cancelled. It is not a plain *Error, because the cause of a
// caller's context may be the error of another request.
type abort struct{ err *Error }

func (a abort) Error() string { return a.err.Error() }

// interrupted is the error of a request whose context has ended.
func interrupted(ctx context.Context) *Error {
	if cause, ok := errors.AsType[abort](context.Cause(ctx)); ok {
		return cause.err
	}
	if ctx.Err() == context.DeadlineExceeded {
		return local(ErrDeadline, "the deadline passed").because(ctx.Err())
	}
	return local(ErrTransport, "the request was cancelled").because(ctx.Err())
}

// linked returns a context that also ends when the other one does, with the same cause.
func linked(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	if other.Err() != nil {
		cancel(context.Cause(other))
	}
	return ctx, func() { stop(); cancel(nil) }
}

// bounded gives the client's timeout to a context without a deadline.
func (c *Client) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, c.timeout)
}

// deadline is that of a request which begins now.
func (c *Client) deadline(ctx context.Context) time.Time {
	if end, ok := ctx.Deadline(); ok {
		return end
	}
	return time.Now().Add(c.timeout)
}

// retryIfValid is retry, unless misuse is set.
func retryIfValid[Q, A any](
	ctx context.Context, c *Client, misuse *Error, rpc func(context.Context, Q, ...grpc.CallOption) (*A, error), request Q,
) (*A, error) {
	if misuse != nil {
		return nil, misuse
	}
	return retry(ctx, c, rpc, request)
}

// nextTimeout returns the timeout of the attempt after a failed one. It doubles if time ran out, so that a log with slow
// disks or distant members can respond at all.
func nextTimeout(timeout time.Duration, failure *Error) time.Duration {
	if failure.Reason == ErrDeadline || failure.Reason == ErrUndecided {
		return min(2*timeout, maxAttemptTimeout)
	}
	return timeout
}

// retry sends an idempotent request until it succeeds, the context ends or the client is closed.
func retry[Q, A any](
	ctx context.Context, c *Client, rpc func(context.Context, Q, ...grpc.CallOption) (A, error), request Q,
) (A, error) {
	var none A
	if ctx == nil {
		return none, nilArgument("ctx")
	}
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	ctx, unlink := linked(ctx, c.ctx)
	defer unlink()
	delays := newBackoff()
	var failure *Error
	for timeout := attemptTimeout; ; timeout = nextTimeout(timeout, failure) {
		attempt, end := context.WithTimeout(ctx, timeout)
		deadline, _ := attempt.Deadline()
		left := time.Until(deadline)
		response, err := rpc(attempt, request)
		end()
		if err == nil {
			return response, nil
		}
		failure = failed(err).afterAttempt(failure, left)
		if err := delays.wait(ctx, failure); err != nil {
			return none, err
		}
	}
}
