package synod

import (
	"cmp"
	"context"
	"iter"
)

// follow passes the messages of a stream to receive, and opens it again when it breaks. It ends when receive returns
// false, when the context ends, or with a final error. It calls stale, whose result counts likewise, after each attempt
// while the member is unreachable or has no leader.
func follow[A any](
	ctx context.Context, c *Client, misuse *Error, open func(context.Context) iter.Seq2[*A, *Error], receive func(*A) bool,
	stale func() bool,
) *Error {
	if err := cmp.Or(validContext(ctx), misuse); err != nil {
		return err
	}
	ctx, unlink := linked(ctx, c.ctx)
	defer unlink()
	for delays, accepted, hasFailed := newBackoff(), false, false; ; hasFailed = true {
		failure := local(ErrTransport, "the member ended the stream")
		for message, err := range open(ctx) {
			if err != nil {
				failure = err
				break
			}
			if delays, accepted, hasFailed = newBackoff(), true, false; !receive(message) {
				return nil
			}
		}
		if ctx.Err() != nil {
			return interrupted(ctx)
		}
		if failure.final() || !accepted && !failure.retryable() {
			return failure
		}
		// One broken stream is routine, as when a token is renewed.
		if (hasFailed || failure.Reason == ErrNoLeader) && !stale() {
			return nil
		}
		if !sleep(ctx, delays.after(failure.RetryAfter)) {
			<-ctx.Done()
		}
	}
}
