package synod

import (
	"cmp"
	"context"
	"iter"
)

// follow passes the messages of a stream to receive, and opens it again when it breaks. It ends when receive returns
// false, when the context ends, or with a final error.
func follow[A any](
	ctx context.Context, c *Client, misuse *Error, open func(context.Context) iter.Seq2[*A, *Error], receive func(*A) bool,
) *Error {
	if err := cmp.Or(validContext(ctx), misuse); err != nil {
		return err
	}
	ctx, unlink := linked(ctx, c.ctx)
	defer unlink()
	for delays, accepted := newBackoff(), false; ; {
		failure := local(ErrTransport, "the member ended the stream")
		for message, err := range open(ctx) {
			if err != nil {
				failure = err
				break
			}
			if delays, accepted = newBackoff(), true; !receive(message) {
				return nil
			}
		}
		if ctx.Err() != nil {
			return interrupted(ctx)
		}
		if failure.final() || !accepted && !failure.retryable() {
			return failure
		}
		if !sleep(ctx, delays.after(failure.RetryAfter)) {
			<-ctx.Done()
		}
	}
}
