package synod

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"time"
)

// The appends of a session: numbered, retained until the log has decided them, and retried in order.
//
//	waiting --number, send--> in flight --decided--> settled --all before it too--> forgotten
//	                 ^            |  (transient error, or unknown)
//	                 +-- unsent <-+
//
// The rules (docs: design/appends.md, "Sessions"):
//   - A sequence number that may have been sent with some content is never reused for another append. Only the last append
//     can release its number, and only if none of its attempts can have been appended.
//   - After a failure nothing is sent until every attempt in flight has a response. Then all are sent again, in order.
//   - No attempt is sent after the append's deadline, which is shortly before its context ends: the response might come too
//     late, and the outcome would be unknown.
//   - An append fails as soon as its context ends. If other numbers follow, a filler uses its number: a request that the
//     log always rejects, because no log has the index of its condition.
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
)

type stage int

const (
	unsent stage = iota
	sent
	settled
)

// numbered is an append that has a number. Once its caller has the outcome, it is a filler.
type numbered struct {
	job
	stage stage
	// maybe: some attempt of this number may have been appended.
	maybe bool
	// acknowledged: all numbers up to this one were settled when its last attempt was sent.
	acknowledged uint64
}

// job is an append.
type job struct {
	// caller is nil once an append that has a number has ended.
	caller  *Pending
	request *encodedAppend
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
	last    *Error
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

// room returns how many more appends can get a number.
func (o *ordered) room() int { return inFlight - len(o.slots) }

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

// complete gives the caller of a slot the outcome, and frees its bytes.
func (o *ordered) complete(slot *numbered, appended Appended, err error) {
	if slot.caller != nil {
		slot.caller.finish(appended, err)
		o.bytes -= slot.request.size
		slot.job = job{}
	}
}

// filler uses the number of an append that has ended. The log always rejects it.
var filler = func() *encodedAppend {
	var encoder appendEncoder
	encoder.condition(Condition{FailIf: AllEntries(), After: math.MaxUint64}, "")
	encoder.end(encoder.begin(appendEntriesField))
	return &encodedAppend{wire: encoder.wire, size: itemBytes, guards: encoder.guards}
}()

// attempt returns the slot's next attempt, without the identity.
func (n *numbered) attempt(now time.Time) outgoing {
	if n.caller == nil {
		return outgoing{request: filler, deadline: now.Add(fillerTimeout)}
	}
	return outgoing{request: n.request, deadline: n.caller.deadline}
}

// take returns what can be sent now, the oldest first, or else zero. It is then in flight until its response or a disconnect.
func (o *ordered) take(now time.Time) outgoing {
	if o.session == 0 || o.draining {
		return outgoing{}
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
		if o.room() == 0 || !o.number(now) {
			return outgoing{}
		}
		at = len(o.slots) - 1
	}
	slot, sequence := o.slots[at], o.first+uint64(at)
	slot.stage, slot.acknowledged = sent, o.first-1
	o.sendFrom = sequence + 1
	o.flights++
	next := slot.attempt(now)
	next.session, next.sequence, next.acknowledged = o.session, sequence, slot.acknowledged
	return next
}

// expire fails the append of an unsent slot if its deadline has passed.
func (o *ordered) expire(slot *numbered, now time.Time) {
	if slot.caller != nil && !now.Before(slot.caller.deadline) {
		err := finalError(cmp.Or(o.last, noResponse()), slot.maybe)
		o.complete(slot, Appended{}, err.because(context.DeadlineExceeded))
	}
	o.releaseNumbers()
}

// notSent is the error of an append that ends before it has a number.
func (o *ordered) notSent(cause error) *Error {
	return finalError(cmp.Or(o.last, neverSent()), false).because(cause)
}

// number assigns a sequence number to the next job, if the window allows it. It skips cancelled and expired jobs.
func (o *ordered) number(now time.Time) bool {
	for len(o.waiting) > 0 {
		next := o.waiting[0]
		if !now.Before(next.caller.deadline) {
			next.caller.finish(Appended{}, o.notSent(context.DeadlineExceeded))
		}
		isWanted := !next.caller.ended()
		if isWanted && o.bytes > 0 && o.bytes+next.request.size > inFlightBytes {
			return false
		}
		o.waiting[0] = job{}
		o.waiting = o.waiting[1:]
		if isWanted {
			o.bytes += next.request.size
			next.caller.sequence = o.first + uint64(len(o.slots))
			o.slots = append(o.slots, &numbered{job: next})
			return true
		}
	}
	return false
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
		switch classify(err, slot.caller != nil && slot.request.hasAck) {
		case decided, reused:
			return o.settle(slot, Appended{}, err.with(ErrNotAppended))
		case forgotten:
			if err.Resource != ResourceSession {
				return o.settle(slot, Appended{}, err.with(ErrOutcomeUnknown))
			}
			o.expired = true
		case rejected:
			isRejected = true
			o.complete(slot, Appended{}, finalError(err, slot.maybe))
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
	if slot == nil || slot.caller != caller {
		caller.finish(Appended{}, o.notSent(cause))
		o.forgetGone()
		return
	}
	err := o.last
	if err == nil || slot.stage == sent {
		err = noResponse()
	}
	o.complete(slot, Appended{}, finalError(err, slot.maybe || slot.stage == sent).because(cause))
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
		if slot.caller != nil || slot.stage != unsent || slot.maybe {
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
	if !o.expired {
		return next{pause: len(o.slots) > 0, hint: hint}
	}
	o.expired = false
	o.session = 0
	err := o.last
	if err == nil {
		err = local(ErrForgotten, "the session has expired").about(ResourceSession)
	}
	for _, slot := range o.slots {
		if slot.maybe {
			o.complete(slot, Appended{}, err.with(ErrOutcomeUnknown))
		}
	}
	o.requeue()
	return next{}
}

// requeue releases all numbers. Their jobs wait again, before all others.
func (o *ordered) requeue() {
	var again []job
	for _, slot := range o.slots {
		if slot.caller != nil {
			o.bytes -= slot.request.size
			slot.caller.sequence = 0
			again = append(again, slot.job)
		}
	}
	o.slots, o.waiting = nil, append(again, o.waiting...)
}
