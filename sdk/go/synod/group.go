package synod

import (
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"synod.dev/sdk/go/synodpb"
)

// A message costs far more than a small append, so the appends that wait are sent as a group. Each keeps its own sequence
// number or key, and has its own outcome (docs: design/appends.md, "Groups of appends").

const (
	groupAppends, groupBytes = 256, 256 << 10
	// Each entry, tag and header counts as itemBytes more, so groupBytes also keeps their numbers within the member's limits.
	itemBytes = 64
	// The conditions, receipts and cancellations of a group may have 2,048 fields, so each field counts as guardBytes more.
	guardBytes = groupBytes / 2_048
	// conditionGuards is how many fields a condition counts as, without the items of its query.
	conditionGuards = 4
	// With eagerGroups in flight, appends wait for the next response, but at most for linger.
	eagerGroups = 4
	linger      = time.Millisecond
)

// outgoing is one attempt of an append: with a sequence number of the session, or else with a key.
type outgoing struct {
	request  *encodedAppend
	deadline time.Time
	// These are the fields of a SessionCall. They are 0 if the append has a key.
	session, sequence, acknowledged uint64
	keyed                           *attempt
}

// groupLength returns how many of the first appends can share a message: at least one.
func groupLength(appends []outgoing, now time.Time) int {
	// The group has the earliest deadline of its appends, which must not take much time from the others.
	first := appends[0]
	size, tolerance := 0, first.deadline.Sub(now)/16
	for at, next := range appends {
		size += next.request.size + next.request.guards*guardBytes
		if at == groupAppends || size > groupBytes || next.deadline.Sub(first.deadline).Abs() > tolerance {
			return max(at, 1)
		}
	}
	return len(appends)
}

// groupRequest is an AppendStreamRequest whose appends are already encoded. It never changes, so it is sent without the lock.
type groupRequest struct {
	id      uint64
	timeout time.Duration
	appends []outgoing
}

func newGroupRequest(id uint64, appends []outgoing, now time.Time) *groupRequest {
	timeout := appends[0].deadline.Sub(now)
	for _, next := range appends {
		timeout = min(timeout, next.deadline.Sub(now))
	}
	return &groupRequest{id: id, timeout: timeout, appends: appends}
}

// encode concatenates the appends. The fields of a message may come in any order, so a SessionCall just follows its append.
func (g *groupRequest) encode() []byte {
	// This is enough for the group's own fields, and for those around an append.
	const overhead = 40
	size := overhead
	for _, next := range g.appends {
		size += len(next.request.wire) + overhead
	}
	writer := fieldWriter{wire: make([]byte, 0, size)}
	writer.varint(groupIDField, g.id)
	writer.varint(groupTimeoutField, uint64(min(max(g.timeout.Milliseconds(), 1), 1<<31)))
	call := fieldWriter{wire: make([]byte, 0, overhead)}
	for _, next := range g.appends {
		call.wire = call.wire[:0]
		if !next.request.hasKey {
			start := call.begin(appendSessionField)
			call.varint(callSessionField, next.session)
			call.varint(callSequenceField, next.sequence)
			call.varint(callAcknowledgedField, next.acknowledged)
			call.end(start)
		}
		writer.key(groupAppendsField, protowire.BytesType)
		writer.wire = protowire.AppendVarint(writer.wire, uint64(len(next.request.wire)+len(call.wire)))
		writer.wire = append(append(writer.wire, next.request.wire...), call.wire...)
	}
	return writer.wire
}

// withGroupCodec is the option of a stream whose requests are of the type groupRequest.
var withGroupCodec = grpc.ForceCodecV2(groupCodec{encoding.GetCodecV2(grpcproto.Name)})

type groupCodec struct{ encoding.CodecV2 }

func (groupCodec) Marshal(request any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(request.(*groupRequest).encode())}, nil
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
		return result{appended: appended, left: true}
	case outcome.Failure != nil:
		return result{err: fromFailure(outcome.Failure), left: true}
	}
	unknown := local(ErrTransport, "the member sent a response that this client does not know")
	return result{err: unknown.with(ErrOutcomeUnknown), left: true}
}
