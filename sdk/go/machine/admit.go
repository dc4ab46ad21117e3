package machine

import (
	"bytes"
	"context"
	"slices"

	"synod.dev/sdk/go/synod"
)

// submitAfterAdmission appends a proposal's command once every live replica can apply it. The caller holds r.mu.
//
// Calls of Submit form a line, so that a command that is admitted at once does not overtake an earlier one that has to wait.
// A call of Propose waits for that line but does not join it: its caller is blocked, and other goroutines expect no order.
func (r *Replica[R]) submitAfterAdmission(proposal *proposal, command []byte, options []synod.AppendOption, isOrdered bool) {
	// The caller of Submit may reuse both when it returns.
	command, options = bytes.Clone(command), slices.Clone(options)
	ctx, cancel := context.WithDeadline(proposal.ctx, proposal.deadline)
	proposal.admitted, proposal.cancelAdmitted = make(chan struct{}), cancel
	previous := r.proposals.lastInLine
	var place chan struct{}
	if isOrdered {
		place = make(chan struct{})
		r.proposals.lastInLine = place
	}
	go func() {
		if proposal.refusal = r.admit(ctx, previous, options); proposal.refusal == nil {
			proposal.append = r.client.Submit(ctx, []synod.NewEntry{{Payload: command}}, options...)
		}
		close(proposal.admitted)
		if isOrdered {
			r.leaveLine(previous, place)
		}
	}()
}

// admit waits for the proposal's turn, and then for the member's consent if that is still needed.
func (r *Replica[R]) admit(ctx context.Context, previous <-chan struct{}, options []synod.AppendOption) error {
	if previous != nil {
		select {
		case <-previous:
		case <-ctx.Done():
			// The client rejects an append whose context has ended, so this one cannot overtake the line.
			return nil
		}
	}
	if !r.status.needsAdmission.Load() {
		return nil
	}
	return r.link.Admit(ctx, options)
}

// leaveLine lets the next proposal continue. A proposal that has given up early keeps its place until its turn.
func (r *Replica[R]) leaveLine(previous <-chan struct{}, place chan struct{}) {
	if previous != nil {
		<-previous
	}
	close(place)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.proposals.lastInLine == place {
		r.proposals.lastInLine = nil
	}
}

// awaitAdmission returns nil when the proposal has its append, or else why nothing was appended.
func (p *proposal) awaitAdmission() error {
	if p.admitted != nil {
		<-p.admitted
	}
	return p.refusal
}
