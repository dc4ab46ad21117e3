package machine

import (
	"cmp"
	"container/heap"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"synod.dev/sdk/go/synod"
)

// retainedResults is the number of results that are retained for commands that are proposed again under their key.
const retainedResults = 1_024

// Propose appends a command and returns what Apply returned for it here; the deadline covers both. The command is applied
// exactly once. The error is that of the append, an [*EntryError] with the command's index, or, if the replica had stopped
// before the call, the one that stopped it. A retry with the same key returns the first result, or [ErrAlreadyApplied].
//
// While a live replica of an older release cannot apply the command, the proposal waits. At the deadline it fails with
// [synod.ErrNotAppended] and [synod.ResourceMachine], and names that pod.
//
// [Replica.Close] cancels the append, which fails with [synod.ErrClosed] and its outcome. A failure of the machine does
// not cancel it, and [synod.Client.Close] waits for it.
func (r *Replica[R]) Propose(ctx context.Context, command []byte, options ...synod.AppendOption) (R, error) {
	return r.result(r.propose(ctx, command, options, false))
}

// Submit is like Propose, but returns at once. Commands without a key are applied in the order of these calls.
func (r *Replica[R]) Submit(ctx context.Context, command []byte, options ...synod.AppendOption) *Pending[R] {
	proposal := r.propose(ctx, command, options, true)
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

// Done returns a channel that is closed when the result is available.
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
	// ctx is the caller's. The deadline is separate, because a derived context costs allocations and a timer.
	ctx      context.Context
	deadline time.Time
	// isCancelled is set by [Replica.Close].
	isCancelled atomic.Bool
	// admitted is nil if the append was submitted at once. Otherwise append and refusal are set when it is closed, and
	// cancelAdmitted ends both the admission and the append.
	admitted       chan struct{}
	cancelAdmitted context.CancelFunc
	append         *synod.Pending
	// refusal is set instead of append if the command was not admitted.
	refusal error
	index   uint64
	// after is what was applied before the command was proposed. All later results are retained for it.
	after uint64
	over  bool
	// err is set if the proposal was rejected at once.
	err error
}

// outcome is what Apply returned.
type outcome[R any] struct {
	index  uint64
	result R
	err    error
}

// proposals has the results of the last entries, and of all that may turn out to be an open proposal's.
type proposals[R any] struct {
	// open are in the order in which they were made, and so of their `after`.
	open []*proposal
	// results are in the order of their indexes.
	results []outcome[R]
	// lastInLine is closed when all calls of Submit so far have passed their admission; nil if none is waiting for it.
	lastInLine chan struct{}
}

// propose begins a proposal. Later proposals must not overtake it if isOrdered is set.
func (r *Replica[R]) propose(ctx context.Context, command []byte, options []synod.AppendOption, isOrdered bool) *proposal {
	if query := r.set.query; query != nil && !query.Matches(synod.NewEntry{}, options...) {
		return &proposal{err: invalid("the command does not match the replica's query: give it the type or the tags")}
	}
	// Under the lock, a proposal is either rejected or seen by cancelProposals.
	r.mu.Lock()
	defer r.mu.Unlock()
	deadline, err := r.deadline(ctx)
	if err != nil {
		return &proposal{err: err}
	}
	proposal := &proposal{ctx: ctx, deadline: deadline, after: r.applied}
	if r.status.needsAdmission.Load() || r.proposals.lastInLine != nil {
		r.submitAfterAdmission(proposal, command, options, isOrdered)
	} else {
		proposal.append = r.client.Submit(ctx, []synod.NewEntry{{Payload: command}}, options...)
	}
	r.proposals.open = append(r.proposals.open, proposal)
	return proposal
}

// cancelProposals returns when no append of a proposal can be sent any more.
func (r *Replica[R]) cancelProposals() {
	r.mu.Lock()
	open := slices.Clone(r.proposals.open)
	r.mu.Unlock()
	for _, proposal := range open {
		proposal.isCancelled.Store(proposal.ctx.Err() == nil)
		if proposal.admitted != nil {
			proposal.cancelAdmitted()
		} else {
			r.link.Cancel(proposal.append)
		}
	}
	for _, proposal := range open {
		if proposal.awaitAdmission() == nil {
			<-proposal.append.Done()
		}
	}
}

// appendError replaces the cancellation by [Replica.Close] with its reason, and keeps the outcome.
func (p *proposal) appendError(err error) error {
	failure, ok := errors.AsType[*synod.Error](err)
	if !ok || !errors.Is(err, context.Canceled) || !p.isCancelled.Load() {
		return err
	}
	cancelled := closed("replica")
	cancelled.Outcome, cancelled.Metadata = failure.Outcome, map[string]string{"outcome": string(failure.Outcome)}
	return cancelled
}

// result waits until the proposal's entry is applied here.
func (r *Replica[R]) result(proposal *proposal) (R, error) {
	var none R
	if proposal.err != nil {
		return none, proposal.err
	}
	if proposal.admitted != nil {
		defer proposal.cancelAdmitted()
	}
	defer r.close(proposal)
	if err := proposal.awaitAdmission(); err != nil {
		return none, proposal.appendError(err)
	}
	appended, err := proposal.append.Wait()
	if err != nil {
		return none, proposal.appendError(err)
	}
	proposal.index = appended.FirstIndex
	for {
		if err := r.wait(proposal.ctx, proposal.deadline, proposal.index); err != nil {
			if failed, ok := errors.AsType[*EntryError](err); ok && failed.Index == proposal.index {
				return none, err
			}
			return none, &EntryError{Index: proposal.index, Err: fmt.Errorf("%w: %w", ErrResultUnknown, err)}
		}
		if out, isApplied := r.outcomeAt(proposal.index); isApplied {
			return out.result, out.err
		}
	}
}

// outcomeAt returns what the proposer of an entry gets, or false if a restore has taken the state back before the entry.
func (r *Replica[R]) outcomeAt(index uint64) (outcome[R], bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if at, found := r.proposals.search(index); found {
		return r.proposals.results[at], true
	}
	return outcome[R]{err: &EntryError{Index: index, Err: ErrAlreadyApplied}}, r.applied >= index
}

// close marks a proposal as over, so that no results are retained for it.
func (r *Replica[R]) close(proposal *proposal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &r.proposals
	proposal.over = true
	for len(p.open) > 0 && p.open[0].over {
		p.open[0] = nil
		p.open = p.open[1:]
	}
	p.trim()
}

// trim drops the results that are neither among the last nor can be an open proposal's.
func (p *proposals[R]) trim() {
	excess := max(len(p.results)-retainedResults, 0)
	if excess > 0 && len(p.open) > 0 {
		needed, _ := p.search(p.open[0].after + 1)
		excess = min(excess, needed)
	}
	clear(p.results[:excess])
	p.results = p.results[excess:]
}

// search returns where the result of an entry is, or would be.
func (p *proposals[R]) search(index uint64) (int, bool) {
	// Without a query, the indexes are usually consecutive.
	if len(p.results) > 0 {
		if guess := index - p.results[0].index; guess < uint64(len(p.results)) && p.results[guess].index == index {
			return int(guess), true
		}
	}
	return slices.BinarySearchFunc(p.results, index, func(out outcome[R], index uint64) int { return cmp.Compare(out.index, index) })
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
