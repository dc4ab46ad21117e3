package synod

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"synod.dev/sdk/go/synodpb"
)

const (
	// firstTTL and maxTTL are the longest TTL of an acquisition, and of a renewal.
	firstTTL, maxTTL = 15 * time.Second, 24 * time.Hour
	// withdrawalWait is how long a caller waits for the request that gives up its lock or claim.
	withdrawalWait = 500 * time.Millisecond
)

// lockHost is the part of a holder's id that names its host, which on Kubernetes is the pod. An id has at most 64 bytes.
var lockHost = sync.OnceValue(func() string {
	// The name is optional.
	host, _ := os.Hostname()
	host = strings.Join(strings.FieldsFunc(host, func(r rune) bool { return r < '!' || r > '~' }), "")
	return host[:min(len(host), 47)]
})

// withdraw gives up a lock or a claim in the background. It waits a moment, since the program may be about to exit.
func withdraw[Q, A any](c *Client, rpc func(context.Context, Q, ...grpc.CallOption) (A, error), request Q) {
	waiting, done := context.WithTimeout(c.ctx, withdrawalWait)
	defer done()
	c.spawn(func() {
		defer done()
		// After a failure, the lease expires instead.
		_, _ = retry(context.Background(), c, rpc, request)
	})
	<-waiting.Done()
}

// Lock is a distributed lock with a fencing token. It is not reentrant. An election is a lock whose value is the leader's
// address. A remote client needs the permission "lock".
type Lock struct {
	client *Client
	name   string
}

// Lock returns the lock of a name, 1 to 253 bytes. It sends no request: a lock needs no creation.
func (c *Client) Lock(name string) *Lock { return &Lock{client: c, name: name} }

func (l *Lock) validate() *Error { return validText("the name of the lock", l.name) }

// LockInfo is the state of a lock.
type LockInfo struct {
	Name string
	// Token is the holder's fencing token; 0 if the lock is free.
	Token uint64
	// Value and TTL are the holder's.
	Value []byte
	TTL   time.Duration
	// Waiters is the number of clients that wait for it.
	Waiters uint32
	// Holder is the holder's id. The SDKs begin it with the name of their host and a slash.
	Holder string
	// WaiterIDs are those of the waiters, in the order in which they get the lock. Watches leave it empty.
	WaiterIDs []string
	// Stale, only in [Lock.Watch]: the member is unreachable or cut off from the leader, and this is the last state known.
	Stale bool
	// Ended, only in a [LockUpdate]: this holder has released the lock, or has expired.
	Ended bool
}

func lockInfoOf(wire *synodpb.Lock) LockInfo {
	return LockInfo{
		Name: wire.GetName(), Token: wire.GetToken(), Value: wire.GetValue(), TTL: wire.GetTtl().AsDuration(),
		Waiters: wire.GetWaiters(), Holder: wire.GetHolder(), WaiterIDs: wire.GetWaiterIds(),
	}
}

// LockOption changes how a lock is acquired.
type LockOption func(*synodpb.AcquireLockRequest)

// WithTTL sets how long a lock stays with a holder that has stopped responding: 1 s to 24 h; by default 15 s.
func WithTTL(ttl time.Duration) LockOption {
	return func(r *synodpb.AcquireLockRequest) { r.Ttl = durationpb.New(ttl) }
}

// WithValue sets what others see while the lock is held, such as the holder's address: at most 1 KiB.
func WithValue(value []byte) LockOption {
	value = bytes.Clone(value)
	return func(r *synodpb.AcquireLockRequest) { r.Value = value }
}

// Acquire waits for the lock until the context ends, also while the cluster is unavailable. Waiters are served in the order
// of their arrival. The context bounds only the wait: the lock is renewed until [HeldLock.Release].
func (l *Lock) Acquire(ctx context.Context, options ...LockOption) (*HeldLock, error) {
	return l.acquire(ctx, time.Time{}, options)
}

// TryAcquire is like [Lock.Acquire], but returns nil and no error if another client still has the lock after wait, which
// may be 0. It fails like any request if the cluster is unavailable.
func (l *Lock) TryAcquire(ctx context.Context, wait time.Duration, options ...LockOption) (*HeldLock, error) {
	if err := cmp.Or(validContext(ctx), validDuration("wait", wait)); err != nil {
		return nil, err
	}
	end := time.Now().Add(wait)
	if _, ok := ctx.Deadline(); !ok {
		bounded, cancel := context.WithDeadline(ctx, end.Add(l.client.timeout))
		defer cancel()
		ctx = bounded
	}
	return l.acquire(ctx, end, options)
}

// acquire waits until end; without a limit if that is zero.
func (l *Lock) acquire(ctx context.Context, end time.Time, options []LockOption) (*HeldLock, error) {
	request := &synodpb.AcquireLockRequest{Name: l.name, Holder: lockHost() + "/" + rand.Text()[:16]}
	misuse := applyOptions(request, options)
	if err := cmp.Or(validContext(ctx), l.validate(), misuse, validDuration("WithTTL", request.Ttl.AsDuration())); err != nil {
		return nil, err
	}
	held, err := l.poll(ctx, end, request)
	if err != nil {
		// The request may have taken effect.
		withdraw(l.client, l.client.locks.ReleaseLock, &synodpb.ReleaseLockRequest{Name: l.name, Holder: request.Holder})
	}
	return held, err
}

// poll repeats a long poll. The holder's id keeps its position among the waiters.
func (l *Lock) poll(ctx context.Context, end time.Time, request *synodpb.AcquireLockRequest) (*HeldLock, error) {
	// An invalid TTL stays in the acquisition, so that it is rejected before the wait.
	var longTTL *durationpb.Duration
	if ttl := request.Ttl.AsDuration(); firstTTL < ttl && ttl <= maxTTL {
		longTTL, request.Ttl = request.Ttl, nil
	}
	for delays := newBackoff(); ; {
		round, sentAt := min(claimRound, l.client.timeout/2), time.Now()
		if request.KeepWaiting = end.IsZero() || end.Sub(sentAt) > round; !request.KeepWaiting {
			round = max(end.Sub(sentAt), 0)
		}
		request.Wait = durationpb.New(round)
		response, err := retry(ctx, l.client, l.client.locks.AcquireLock, request)
		lock, start := lockInfoOf(response.GetLock()), sentAt.Add(response.GetWaited().AsDuration())
		if response.GetAcquired() && longTTL != nil {
			renewal := &synodpb.RenewLockRequest{Name: l.name, Token: lock.Token, Ttl: longTTL}
			_, err = retry(ctx, l.client, l.client.locks.RenewLock, renewal)
			lock.TTL = longTTL.AsDuration()
		}
		switch {
		case errors.Is(err, ErrLeaseLost) && ctx.Err() == nil:
		// The first TTL ended before the renewal.
		case err != nil:
			if !end.IsZero() || failed(err).final() || !sleep(ctx, delays.after(0)) {
				return nil, err
			}
		case response.GetAcquired():
			// Otherwise too little of the TTL is certain to be left, and the next request restarts it.
			if time.Since(start) < lock.TTL/3*2 {
				return l.hold(ctx, lock, start)
			}
		case !request.KeepWaiting:
			return nil, nil
		}
	}
}

// HeldLock is one acquisition of a lock, which the client renews in the background.
type HeldLock struct {
	// Name is the lock's name.
	Name string
	// Token is the fencing token. It is higher than that of every earlier acquisition of any lock, so other systems can
	// reject a former holder by it.
	Token uint64

	client *Client
	ttl    time.Duration
	// unreleased ends with Release.
	unreleased context.Context
	release    context.CancelFunc

	mu sync.Mutex
	// ctx is a child of unreleased, which Resume replaces.
	ctx context.Context
}

func (l *Lock) hold(ctx context.Context, lock LockInfo, start time.Time) (*HeldLock, error) {
	held := &HeldLock{Name: l.name, Token: lock.Token, client: l.client, ttl: lock.TTL}
	held.unreleased, held.release = context.WithCancel(context.WithoutCancel(ctx))
	if err := held.startRenewals(start); err != nil {
		return nil, err
	}
	return held, nil
}

// startRenewals does nothing if they are running. The TTL began no earlier than start.
func (h *HeldLock) startRenewals(start time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ctx != nil && h.ctx.Err() == nil {
		return nil
	}
	ctx, cancel := context.WithCancelCause(h.unreleased)
	lose := func() { cancel(local(ErrLeaseLost, "the lock could not be renewed").about(ResourceLock)) }
	if !h.client.spawn(func() { defer lose(); h.renew(ctx, start) }) {
		lose()
		return closed()
	}
	h.ctx = ctx
	return nil
}

// renew runs until the lock is released, lost or about to expire.
func (h *HeldLock) renew(ctx context.Context, start time.Time) {
	ctx, unlink := linked(ctx, h.client.ctx)
	defer unlink()
	request := &synodpb.RenewLockRequest{Name: h.Name, Token: h.Token}
	for delays, due := newBackoff(), start.Add(h.ttl/3); ; {
		deadline := start.Add(h.ttl / 10 * 9)
		if !sleep(ctx, min(time.Until(due), time.Until(deadline))) || !time.Now().Before(deadline) {
			return
		}
		sentAt := time.Now()
		attempt, cancel := context.WithTimeout(ctx, min(time.Until(deadline), attemptTimeout))
		_, err := h.client.locks.RenewLock(attempt, request)
		cancel()
		switch {
		case err == nil:
			start, delays, due = sentAt, newBackoff(), sentAt.Add(h.ttl/3)
		case failed(err).final():
			return
		default:
			due = time.Now().Add(delays.after(failed(err).RetryAfter))
		}
	}
}

// Context returns a context that ends before the lock can pass to another client; the work must then stop. Its cause is
// [ErrLeaseLost] if the lock could not be renewed or the client was closed, and context.Canceled after Release.
func (h *HeldLock) Context() context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ctx
}

// Resume waits, after [HeldLock.Context] has ended, until the log says whether it still has the lock for this holder, as it
// has after an outage. If so, nobody else has held it meanwhile: the lock is renewed again with the same token, and
// [HeldLock.Context] returns a new context. ctx bounds only the wait.
func (h *HeldLock) Resume(ctx context.Context) (bool, error) {
	if err := validContext(ctx); err != nil {
		return false, err
	}
	request := &synodpb.RenewLockRequest{Name: h.Name, Token: h.Token}
	for delays := newBackoff(); h.Context().Err() != nil; {
		if h.unreleased.Err() != nil {
			return false, nil
		}
		sentAt := time.Now()
		_, err := retry(ctx, h.client, h.client.locks.RenewLock, request)
		switch {
		case errors.Is(err, ErrLeaseLost):
			return false, nil
		case err != nil:
			if failed(err).final() || !sleep(ctx, delays.after(0)) {
				return false, err
			}
		// Otherwise too little of the TTL is certain to be left, and the next request restarts it.
		case time.Since(sentAt) < h.ttl/3*2:
			if err := h.startRenewals(sentAt); err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

// SetValue replaces the value that others see: at most 1 KiB. The token stays, and watches get the new value. It fails with
// [ErrLeaseLost] if the lock has expired or is released.
func (h *HeldLock) SetValue(ctx context.Context, value []byte) error {
	// A nil slice would leave the field unset.
	request := &synodpb.RenewLockRequest{Name: h.Name, Token: h.Token, Value: append([]byte{}, value...)}
	_, err := retryIfValid(ctx, h.client, nil, h.client.locks.RenewLock, request)
	return err
}

// Release stops the renewals, and passes the lock on. It succeeds if the lock is already lost or released. If it fails,
// the lock expires after its TTL.
func (h *HeldLock) Release(ctx context.Context) error {
	if err := validContext(ctx); err != nil {
		return err
	}
	h.release()
	_, err := retry(ctx, h.client, h.client.locks.ReleaseLock, &synodpb.ReleaseLockRequest{Name: h.Name, Token: h.Token})
	return err
}

// Get returns the lock's state.
func (l *Lock) Get(ctx context.Context, consistency Consistency) (LockInfo, error) {
	request := &synodpb.GetLockRequest{Name: l.name, Consistency: l.client.wire(consistency)}
	response, err := retryIfValid(ctx, l.client, cmp.Or(l.validate(), consistency.validate()), l.client.locks.GetLock, request)
	return lockInfoOf(response.GetLock()), err
}

// Watch iterates over the lock's state, now and when its holder or value changes, until the context ends. It reconnects by
// itself, and may miss holders. An error is the last element.
func (l *Lock) Watch(ctx context.Context) iter.Seq2[LockInfo, error] {
	open := func(ctx context.Context) iter.Seq2[*synodpb.WatchLockResponse, *Error] {
		return messages(ctx, l.client.locks.WatchLock, &synodpb.WatchLockRequest{Name: l.name})
	}
	return func(yield func(LockInfo, error) bool) {
		var last *LockInfo
		report := func(now LockInfo) bool {
			isNews := last == nil || last.Token != now.Token || !bytes.Equal(last.Value, now.Value) || last.Stale != now.Stale
			last = &now
			return !isNews || yield(now, nil)
		}
		receive := func(message *synodpb.WatchLockResponse) bool { return report(lockInfoOf(message.GetLock())) }
		err := follow(ctx, l.client, l.validate(), open, receive, func() bool {
			if last == nil {
				return true
			}
			stale := *last
			stale.Stale = true
			return report(stale)
		})
		if err != nil {
			yield(LockInfo{}, err)
		}
	}
}

// Locks returns the locks that are held, by name.
func (c *Client) Locks(ctx context.Context, consistency Consistency) ([]LockInfo, error) {
	return c.LocksWithPrefix(ctx, "", consistency)
}

// LocksWithPrefix is [Client.Locks] for the names that begin with prefix.
func (c *Client) LocksWithPrefix(ctx context.Context, prefix string, consistency Consistency) ([]LockInfo, error) {
	if prefix != "" {
		if err := cmp.Or(validContext(ctx), validText("prefix", prefix), consistency.validate()); err != nil {
			return nil, err
		}
	}
	request := &synodpb.ListLocksRequest{Prefix: prefix, Consistency: c.wire(consistency)}
	var locks []LockInfo
	for {
		page, err := retryIfValid(ctx, c, consistency.validate(), c.locks.ListLocks, request)
		if err != nil {
			return nil, err
		}
		for _, wire := range page.GetLocks() {
			locks = append(locks, lockInfoOf(wire))
		}
		if request.After = page.GetNext(); request.After == "" {
			return locks, nil
		}
	}
}
