package synod

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"synod.dev/sdk/go/synodpb"
)

// The appends of a session: numbered, retained until the log has decided them, and retried in order.
//
//	waiting --number, send--> in flight --decided--> settled --all before it too--> forgotten
//	                 ^            |  (transient error, or unknown)
//	                 +-- unsent <-+
//
// The rules (docs: protocol.md, "Sessions"):
//   - A sequence number that may have been sent with some content is never reused for another append. Only the last append
//     can release its number, and only if none of its attempts can have been appended.
//   - After a failure nothing is sent until every attempt in flight has a response. Then all are sent again, in order.
//   - No attempt is sent after the append's deadline, which is shortly before its context ends: the response might come too
//     late, and the outcome would be unknown.
//   - An append fails as soon as its context ends. If other numbers follow, a filler uses its number: a request that the
//     log always rejects, because no log has the index of its condition.
//   - Small appends that wait are sent as one batch, under one number. Its entries are appended atomically at consecutive
//     indexes, so each caller gets what it would have got alone. An append that has ended is removed from its batch,
//     unless an attempt may have been appended.
//   - If the log rejects a batch as too large, its appends get a number each, unless an attempt of its number or a later
//     one may have been appended.
//   - When the session has expired, an append that may have been appended ends as unknown. The others move to a new
//     session, in order.
//
// There is no I/O and no lock in here: the appender has both.

const (
	// inFlight bounds the unsettled numbers of a client.
	inFlight = 4_096
	// inFlightBytes bounds the session's bytes in flight.
	inFlightBytes = 32 << 20
	// fillerTimeout is how long a member may keep a filler.
	fillerTimeout = 5 * time.Second
	// With batchThreshold requests in flight, small appends wait for the next response and are batched: a request costs
	// far more than an entry.
	batchThreshold = 8
	// The limits of a batch, well below those of a request.
	batchEntries, batchBytes = 1_024, 256 << 10
)

type stage int

const (
	unsent stage = iota
	sent
	settled
)

// numbered is a batch that has a number: one append, or several small ones.
type numbered struct {
	// jobs is empty for a filler.
	jobs []job
	// callers is how many of the jobs have not ended.
	callers int
	stage   stage
	// maybe: some attempt of this number may have been appended.
	maybe bool
	// acknowledged: all numbers up to this one were settled when its last attempt was sent.
	acknowledged uint64
}

// job is an append.
type job struct {
	// caller is nil once an append that has a number has ended.
	caller  *Pending
	request *synodpb.AppendRequest
	size    int
	// canBatch: it is small, has an entry, and has nothing but payloads.
	canBatch bool
}

func newJob(caller *Pending, request *synodpb.AppendRequest) job {
	size := proto.Size(request) + 64
	isPlain := len(request.Entries) > 0 && request.Condition == nil && request.Ack == nil && request.Fence == nil &&
		request.Lock == nil && request.Cancel == nil &&
		!slices.ContainsFunc(request.Entries, func(entry *synodpb.NewEntry) bool {
			return len(entry.Headers)+len(entry.Type)+len(entry.Tags) > 0 || entry.Tombstone != 0 || entry.Due != nil
		})
	return job{caller: caller, request: request, size: size, canBatch: isPlain && size <= batchBytes}
}

// next is what to do after a response.
type next struct {
	// pause: wait before what failed is retried, at least for hint.
	pause bool
	hint  time.Duration
}

type ordered struct {
	// session is 0 while there is none.
	session uint64
	// first is the number of slots[0].
	first uint64
	slots []*numbered
	// sendFrom: no slot below this number is to be sent.
	sendFrom uint64
	waiting  []job
	// gone is how many callers in waiting, about, have ended.
	gone int
	// bytes are in flight.
	bytes int
	// flights are the attempts in flight.
	flights int
	// draining: something failed, and the responses to all attempts in flight are awaited.
	draining bool
	// expired: the session is gone.
	expired bool
	// splitting: a batch was too large, and is numbered again after draining.
	splitting bool
	last      *Error
}

func newOrdered() ordered { return ordered{first: 1, sendFrom: 1} }

// abandon fails all appends, and forgets the session.
func (o *ordered) abandon(err *Error) {
	for _, slot := range o.slots {
		o.complete(slot, Appended{}, finalError(err, slot.maybe || slot.stage == sent))
	}
	for _, job := range o.waiting {
		job.caller.finish(Appended{}, err.with(ErrNotAppended))
	}
	*o = newOrdered()
}

func (o *ordered) hasWork() bool      { return len(o.waiting) > 0 || len(o.slots) > 0 }
func (o *ordered) needsSession() bool { return o.session == 0 && len(o.waiting) > 0 }

func (o *ordered) opened(session uint64) { o.session, o.first, o.sendFrom = session, 1, 1 }

// notOpened returns whether a retry may help.
func (o *ordered) notOpened(err *Error) bool {
	o.last = err.after(o.last)
	if kind := classify(err, false); kind == transient || kind == ambiguous {
		return true
	}
	for _, job := range o.waiting {
		job.caller.finish(Appended{}, err.with(ErrNotAppended))
	}
	o.waiting = nil
	return false
}

// end gives the caller of one job of a slot the outcome, and frees its bytes.
func (o *ordered) end(slot *numbered, job *job, appended Appended, err error) {
	if job.caller != nil {
		job.caller.finish(appended, err)
		job.caller = nil
		slot.callers--
		o.bytes -= job.size
	}
}

// complete gives all callers of a slot the outcome, each with its own indexes.
func (o *ordered) complete(slot *numbered, appended Appended, err error) {
	next := appended.FirstIndex
	for at := range slot.jobs {
		if err == nil && len(slot.jobs) > 1 {
			appended.FirstIndex = next
			next += uint64(len(slot.jobs[at].request.Entries))
			appended.LastIndex = next - 1
		}
		o.end(slot, &slot.jobs[at], appended, err)
	}
}

// prune removes the jobs that have ended from a slot that is not in flight, if its content may change. A slot without
// jobs is a filler: its number must still be used up.
func (n *numbered) prune() {
	if !n.maybe || n.callers == 0 {
		n.jobs = slices.DeleteFunc(n.jobs, func(job job) bool { return job.caller == nil })
	}
}

// split marks the jobs of a rejected batch to be sent alone, and returns whether that may help: the limits of a log can be
// lower than those of a batch. If the batch has to keep its number, the next rejection is final.
func (n *numbered) split(err *Error) bool {
	isTooLarge := err.Reason == ErrEntryTooLarge || err.Reason == ErrRequestTooLarge
	if !isTooLarge || n.maybe || len(n.jobs) < 2 || !n.jobs[0].canBatch {
		return false
	}
	for at := range n.jobs {
		n.jobs[at].canBatch = false
	}
	return true
}

// request returns the slot's request without the identity, and when the member should give it up.
func (n *numbered) request(now time.Time) (*synodpb.AppendRequest, time.Time) {
	if len(n.jobs) == 0 {
		never := &synodpb.Condition{FailIf: &synodpb.Query{}, After: math.MaxUint64}
		return &synodpb.AppendRequest{Entries: []*synodpb.NewEntry{{}}, Condition: never}, now.Add(fillerTimeout)
	}
	first := n.jobs[0].request
	request := &synodpb.AppendRequest{
		Entries:   make([]*synodpb.NewEntry, 0, len(n.jobs)),
		Condition: first.Condition,
		Ack:       first.Ack,
		Fence:     first.Fence,
		Table:     first.Table,
		Lock:      first.Lock,
		Cancel:    first.Cancel,
	}
	request.Conditions = first.Conditions
	// The earliest deadline, so that each caller learns the member's reason. The others are retried.
	var deadline time.Time
	for _, job := range n.jobs {
		request.Entries = append(request.Entries, job.request.Entries...)
		if job.caller != nil && (deadline.IsZero() || job.caller.deadline.Before(deadline)) {
			deadline = job.caller.deadline
		}
	}
	return request, deadline
}

// take returns what can be sent now, the oldest first, with its number and when the member should give it up. It is then
// in flight until its response or a disconnect.
func (o *ordered) take(now time.Time) (uint64, *synodpb.AppendRequest, time.Time) {
	if o.session == 0 || o.draining {
		return 0, nil, now
	}
	at := int(max(o.sendFrom, o.first) - o.first)
	for at < len(o.slots) && o.slots[at].stage != unsent {
		at++
	}
	if at < len(o.slots) {
		// This may release the slot's number, and those after it.
		o.expire(o.slots[at], now)
	}
	if at >= len(o.slots) {
		if len(o.slots) >= inFlight || !o.number(now) {
			return 0, nil, now
		}
		at = len(o.slots) - 1
	}
	slot, sequence := o.slots[at], o.first+uint64(at)
	slot.stage, slot.acknowledged = sent, o.first-1
	o.sendFrom = sequence + 1
	o.flights++
	request, deadline := slot.request(now)
	identity := &synodpb.SessionCall{Session: o.session, Sequence: sequence, Acknowledged: slot.acknowledged}
	request.Identity = &synodpb.AppendRequest_Session{Session: identity}
	return sequence, request, deadline
}

// expire fails the jobs of an unsent slot whose deadline has passed.
func (o *ordered) expire(slot *numbered, now time.Time) {
	for at, job := range slot.jobs {
		if job.caller != nil && !now.Before(job.caller.deadline) {
			err := finalError(cmp.Or(o.last, noResponse()), slot.maybe)
			o.end(slot, &slot.jobs[at], Appended{}, err.because(context.DeadlineExceeded))
		}
	}
	slot.prune()
	o.releaseNumbers()
}

// notSent is the error of an append that ends before it has a number.
func (o *ordered) notSent(cause error) *Error {
	return cmp.Or(o.last, neverSent()).with(ErrNotAppended).because(cause)
}

// number assigns a sequence number to the next jobs, if the window allows it. It skips cancelled and expired jobs.
func (o *ordered) number(now time.Time) bool {
	var jobs []job
	entries, size := 0, 0
	for len(o.waiting) > 0 {
		next := o.waiting[0]
		if !now.Before(next.caller.deadline) {
			next.caller.finish(Appended{}, o.notSent(context.DeadlineExceeded))
		}
		if !next.caller.ended() {
			entries, size = entries+len(next.request.Entries), size+next.size
			isHeld := len(jobs) == 0 && next.canBatch && o.flights >= batchThreshold
			fits := len(jobs) == 0 || (jobs[0].canBatch && next.canBatch && entries <= batchEntries && size <= batchBytes)
			if isHeld || !fits || (o.bytes > 0 && o.bytes+next.size > inFlightBytes) {
				break
			}
			o.bytes += next.size
			next.caller.sequence = o.first + uint64(len(o.slots))
			jobs = append(jobs, next)
		}
		o.waiting[0] = job{}
		o.waiting = o.waiting[1:]
	}
	if len(jobs) > 0 {
		o.slots = append(o.slots, &numbered{jobs: jobs, callers: len(jobs)})
	}
	return len(jobs) > 0
}

// find returns the slot of a number, or nil if it is forgotten.
func (o *ordered) find(sequence uint64) *numbered {
	if sequence < o.first || sequence-o.first >= uint64(len(o.slots)) {
		return nil
	}
	return o.slots[sequence-o.first]
}

// appended handles the response to an attempt that the log took.
func (o *ordered) appended(sequence uint64, appended Appended) next {
	slot := o.find(sequence)
	if slot == nil || slot.stage != sent {
		return next{}
	}
	o.flights--
	return o.settle(slot, appended, nil)
}

// failed handles the response to an attempt that failed. left is false if the request was certainly not sent.
func (o *ordered) failed(sequence uint64, err *Error, left bool, now time.Time) next {
	slot := o.find(sequence)
	if slot == nil || slot.stage != sent {
		return next{}
	}
	o.flights--
	slot.stage = unsent
	isRejected := false
	if left {
		switch classify(err, slot.callers > 0 && slot.jobs[0].request.GetAck() != nil) {
		case decided, reused:
			return o.settle(slot, Appended{}, err.with(ErrNotAppended))
		case forgotten:
			if err.Reason != ErrSessionExpired {
				return o.settle(slot, Appended{}, err.with(ErrOutcomeUnknown))
			}
			o.expired = true
		case rejected:
			isRejected = true
			if slot.split(err) {
				o.splitting = true
			} else {
				o.complete(slot, Appended{}, finalError(err, slot.maybe))
			}
		case ambiguous:
			slot.maybe = true
		case transient:
			// A log that was recovered without its last entries knows fewer of the session's numbers than were acknowledged.
			// No later one will ever be the next. Numbers that were settled after this attempt was sent prove nothing: it may
			// have overtaken them while the member checked a condition.
			due, known := strconv.ParseUint(err.Metadata["expected_sequence"], 10, 64)
			o.expired = o.expired || known == nil && due <= slot.acknowledged
		}
	}
	// A gap only follows from the failure of an earlier request, which has the cause and the retry hint.
	if err.Reason == ErrSequenceGap && o.draining && !o.expired && o.last != nil && o.last.retryable() {
		err = o.last
	}
	// A rejection concerns only its own append, and must not be reported as the cause of another's timeout.
	if !isRejected {
		o.last = err
	}
	o.draining = true
	o.expire(slot, now)
	return o.drained(err.RetryAfter)
}

// settle ends a slot that the log has decided. With the slots before it, it is forgotten here, and soon there.
func (o *ordered) settle(slot *numbered, appended Appended, err error) next {
	slot.stage = settled
	o.complete(slot, appended, err)
	for len(o.slots) > 0 && o.slots[0].stage == settled {
		o.slots[0] = nil
		o.slots = o.slots[1:]
		o.first++
	}
	// An earlier failure must not be reported as the cause of a later timeout.
	if !o.draining {
		o.last = nil
	}
	return o.drained(0)
}

// cut handles a broken stream: the outcome of every attempt in flight is unknown.
func (o *ordered) cut(err *Error) {
	for _, slot := range o.slots {
		if slot.stage == sent {
			slot.stage, slot.maybe = unsent, true
			slot.prune()
		}
	}
	o.flights, o.draining, o.last = 0, true, err
	// The appender waits before it opens the next stream.
	o.drained(0)
}

// giveUp fails an append whose context has ended.
func (o *ordered) giveUp(caller *Pending, cause error) {
	if caller.ended() {
		return
	}
	slot := o.find(caller.sequence)
	at := -1
	if slot != nil {
		at = slices.IndexFunc(slot.jobs, func(job job) bool { return job.caller == caller })
	}
	if at < 0 {
		caller.finish(Appended{}, o.notSent(cause))
		o.forgetGone()
		return
	}
	err := o.last
	if err == nil || slot.stage == sent {
		err = noResponse()
	}
	o.end(slot, &slot.jobs[at], Appended{}, finalError(err, slot.maybe || slot.stage == sent).because(cause))
	if slot.stage == unsent {
		slot.prune()
	}
	o.releaseNumbers()
}

// forgetGone drops jobs that have ended, once they are more than half of all: many can end while the member is
// away.
func (o *ordered) forgetGone() {
	o.gone++
	if 2*o.gone > len(o.waiting) {
		o.waiting = slices.DeleteFunc(o.waiting, func(job job) bool { return job.caller.ended() })
		o.gone = 0
	}
}

// releaseNumbers lets the last fillers go if no attempt of their numbers can have been appended.
func (o *ordered) releaseNumbers() {
	for len(o.slots) > 0 {
		slot := o.slots[len(o.slots)-1]
		if slot.callers > 0 || slot.stage != unsent || slot.maybe {
			return
		}
		o.slots = o.slots[:len(o.slots)-1]
	}
}

// drained begins again once all attempts in flight have a response after a failure.
func (o *ordered) drained(hint time.Duration) next {
	if o.flights > 0 || !o.draining {
		return next{}
	}
	o.draining = false
	o.sendFrom = o.first
	if o.splitting {
		o.splitting = false
		from := len(o.slots)
		for from > 0 && o.slots[from-1].stage == unsent && !o.slots[from-1].maybe {
			from--
		}
		o.requeue(from)
	}
	if !o.expired {
		return next{pause: len(o.slots) > 0, hint: hint}
	}
	o.expired = false
	o.session = 0
	err := o.last
	if err == nil {
		err = local(ErrSessionExpired, "the session has expired")
	}
	for _, slot := range o.slots {
		if slot.maybe {
			o.complete(slot, Appended{}, err.with(ErrOutcomeUnknown))
		}
	}
	o.requeue(0)
	return next{}
}

// requeue releases the numbers of the slots from a position on. Their jobs wait again, before all others.
func (o *ordered) requeue(from int) {
	var again []job
	for _, slot := range o.slots[from:] {
		for _, job := range slot.jobs {
			if job.caller != nil {
				o.bytes -= job.size
				job.caller.sequence = 0
				again = append(again, job)
			}
		}
	}
	o.slots = slices.Delete(o.slots, from, len(o.slots))
	o.waiting = append(again, o.waiting...)
}
