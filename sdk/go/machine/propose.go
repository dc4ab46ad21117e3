package machine

import (
	"container/heap"
	"context"
	"errors"
	"fmt"

	"synod.dev/sdk/go/synod"
)

// Propose appends a command and returns what Apply returned for it here; the deadline covers both. The command is applied
// exactly once. The error is that of the append, an [*EntryError], or the one that stopped the replica. If the replica
// stops during the call, the command may be in the log.
func (r *Replica[R]) Propose(ctx context.Context, command []byte, options ...synod.AppendOption) (R, error) {
	return r.result(r.propose(ctx, command, options))
}

// Submit is like Propose, but returns at once. Commands without a key are applied in the order of these calls.
func (r *Replica[R]) Submit(ctx context.Context, command []byte, options ...synod.AppendOption) *Pending[R] {
	proposal := r.propose(ctx, command, options)
	pending := &Pending[R]{done: make(chan struct{})}
	go func() {
		pending.result, pending.err = r.result(proposal)
		pending.index = proposal.index
		close(pending.done)
	}()
	return pending
}

// Pending is a command that is in flight.
type Pending[R any] struct {
	done   chan struct{}
	index  uint64
	result R
	err    error
}

// Done returns a channel that is closed when the result is there.
func (p *Pending[R]) Done() <-chan struct{} { return p.done }

// Wait returns the outcome of the command.
func (p *Pending[R]) Wait() (R, error) {
	<-p.done
	return p.result, p.err
}

// Index waits, and returns the command's index in the log, 0 if it is not known to be there.
func (p *Pending[R]) Index() uint64 {
	<-p.done
	return p.index
}

// proposal is a command whose result is awaited.
type proposal struct {
	ctx    context.Context
	cancel context.CancelFunc
	append *synod.Pending
	index  uint64
	// after is what was applied before the command was proposed. Its result can only come later.
	after uint64
	over  bool
	// err is set if nothing was appended.
	err error
}

// outcome is what Apply returned.
type outcome[R any] struct {
	result R
	err    error
}

// proposals has the results of all entries that may turn out to be a proposal's.
type proposals[R any] struct {
	// open are in the order in which they were made, and so of their `after`.
	open []*proposal
	// results[0] is that of the entry after `before`.
	results []outcome[R]
	before  uint64
}

func (r *Replica[R]) propose(ctx context.Context, command []byte, options []synod.AppendOption) *proposal {
	ctx, cancel, err := r.begin(ctx)
	if err != nil {
		return &proposal{err: err}
	}
	r.mu.Lock()
	if len(r.proposals.open) == 0 {
		r.proposals.before = r.applied
	}
	proposal := &proposal{ctx: ctx, cancel: cancel, after: r.applied}
	r.proposals.open = append(r.proposals.open, proposal)
	r.mu.Unlock()
	proposal.append = r.client.Submit(ctx, []synod.NewEntry{{Payload: command}}, options...)
	return proposal
}

// result waits until the proposal's entry is applied here.
func (r *Replica[R]) result(proposal *proposal) (R, error) {
	var none R
	if proposal.err != nil {
		return none, proposal.err
	}
	defer proposal.cancel()
	defer r.close(proposal)
	appended, err := proposal.append.Wait()
	if stopped := r.stopped(); stopped != nil && errors.Is(err, context.Canceled) {
		return none, stopped
	}
	if err != nil {
		return none, err
	}
	proposal.index = appended.FirstIndex
	if err := r.wait(proposal.ctx, proposal.index); err != nil {
		if r.stopped() != nil {
			return none, r.stopped()
		}
		return none, &EntryError{Index: proposal.index, Err: fmt.Errorf("%w: %w", ErrResultUnknown, err)}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	at := proposal.index - r.proposals.before - 1
	if proposal.index <= proposal.after || proposal.index <= r.proposals.before || at >= uint64(len(r.proposals.results)) {
		return none, &EntryError{Index: proposal.index, Err: ErrResultUnknown}
	}
	return r.proposals.results[at].result, r.proposals.results[at].err
}

// close lets the results go that no proposal waits for any more.
func (r *Replica[R]) close(proposal *proposal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &r.proposals
	proposal.over = true
	for len(p.open) > 0 && p.open[0].over {
		p.open[0] = nil
		p.open = p.open[1:]
	}
	if len(p.open) == 0 {
		p.results = nil
		return
	}
	if gone := p.open[0].after - p.before; p.open[0].after > p.before {
		clear(p.results[:gone])
		p.results = p.results[gone:]
		p.before += gone
	}
}

// waiters wait for indexes, the lowest first.
type waiters []waiter

type waiter struct {
	index   uint64
	reached chan struct{}
}

func (w waiters) Len() int           { return len(w) }
func (w waiters) Less(i, j int) bool { return w[i].index < w[j].index }
func (w waiters) Swap(i, j int)      { w[i], w[j] = w[j], w[i] }
func (w *waiters) Push(x any)        { *w = append(*w, x.(waiter)) }

func (w *waiters) Pop() any {
	last := (*w)[len(*w)-1]
	*w = (*w)[:len(*w)-1]
	return last
}

func (w *waiters) add(index uint64) <-chan struct{} {
	reached := make(chan struct{})
	heap.Push(w, waiter{index: index, reached: reached})
	return reached
}

func (w *waiters) reach(index uint64) {
	for len(*w) > 0 && (*w)[0].index <= index {
		close(heap.Pop(w).(waiter).reached)
	}
}
