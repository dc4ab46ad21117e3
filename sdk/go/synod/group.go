package synod

import (
	"time"

	"synod.dev/sdk/go/synodpb"
)

// A message costs far more than a small append, so the appends that wait are sent as a group. Each keeps its own sequence
// number or key, and has its own outcome (docs: design/appends.md, "Groups of appends").

const (
	groupAppends, groupBytes = 256, 256 << 10
	// Each entry, tag and header counts as itemBytes more, so groupBytes also keeps their numbers within the member's limits.
	itemBytes = 64
	// With eagerGroups in flight, appends wait for the next response, but at most for linger.
	eagerGroups = 4
	linger      = time.Millisecond
)

// guardBytes returns a size for the fields of an append's conditions, receipts and cancellations, of which a group may have 2,048.
func guardBytes(request *synodpb.AppendRequest) int {
	fields := len(request.Ack.GetReceipts()) + len(request.Cancel.GetIndexes())
	for _, condition := range request.Conditions {
		fields += conditionFields(condition)
	}
	return fields * (groupBytes / 2_048)
}

func conditionFields(condition *synodpb.Condition) int {
	fields := 4
	for _, item := range condition.FailIf.GetItems() {
		fields += 1 + len(item.Types) + len(item.Tags) + len(item.Categories)
	}
	return fields
}

// outgoing is one attempt of an append: with a sequence number of the session, or else with a key.
type outgoing struct {
	request  *synodpb.AppendRequest
	size     int
	deadline time.Time
	sequence uint64
	keyed    *attempt
}

// groupLength returns how many of the first appends can share a message: at least one.
func groupLength(appends []outgoing, now time.Time) int {
	// The group has the earliest deadline of its appends, which must not take much time from the others.
	first := appends[0]
	size, tolerance := 0, first.deadline.Sub(now)/16
	for at, next := range appends {
		size += next.size + guardBytes(next.request)
		if at == groupAppends || size > groupBytes || next.deadline.Sub(first.deadline).Abs() > tolerance {
			return max(at, 1)
		}
	}
	return len(appends)
}

func encodeGroup(id uint64, group []outgoing, now time.Time) *synodpb.AppendStreamRequest {
	left := group[0].deadline.Sub(now)
	requests := make([]*synodpb.AppendRequest, len(group))
	for at, member := range group {
		requests[at], left = member.request, min(left, member.deadline.Sub(now))
	}
	return &synodpb.AppendStreamRequest{RequestId: id, TimeoutMs: uint32(min(max(left.Milliseconds(), 1), 1<<31)), Appends: requests}
}

// resultAt returns the outcome of one of the count appends of a message.
func resultAt(response *synodpb.AppendStreamResponse, at, count int) result {
	outcome := &synodpb.AppendOutcome{Failure: response.GetFailure()}
	if outcomes := response.GetOutcomes(); len(outcomes) == count {
		outcome = outcomes[at]
	}
	switch done := outcome.Appended; {
	case done != nil:
		appended := Appended{FirstIndex: done.FirstIndex, LastIndex: done.LastIndex, Duplicate: done.Duplicate}
		return result{appended: appended, stored: outcome.Stored, left: true}
	case outcome.Failure != nil:
		return result{err: fromFailure(outcome.Failure), left: true}
	}
	unknown := local(ErrTransport, "the member sent a response that this client does not know")
	return result{err: unknown.with(ErrOutcomeUnknown), left: true}
}
