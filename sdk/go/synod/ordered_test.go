package synod

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"synod.dev/sdk/go/synodpb"
)

// The session's appends against a model of the log: whatever is lost, comes late or is rejected on the way, the outcome
// of every append is true.

func rejection(reason Reason, code codes.Code, outcome Outcome) *Error {
	err := local(reason, "%s", reason).with(outcome)
	err.code = code
	return err
}

func noLeader() *Error { return rejection(ErrNoLeader, codes.Unavailable, ErrNotAppended) }

// remembered is what the model knows of a session.
type remembered struct {
	last, acknowledged uint64
	rows               map[uint64]row
}

type row struct {
	request  *synodpb.AppendRequest
	appended Appended
	err      *Error
}

// model is a log with sessions, by the rules of docs: design/appends.md, "Sessions".
type model struct {
	entries  []string
	sessions map[uint64]*remembered
	opened   uint64
}

// oversized is an entry above the model's size limit.
const oversized = "oversized"

func (m *model) apply(request *synodpb.AppendRequest) (Appended, *Error) {
	call := request.GetSession()
	session := m.sessions[call.GetSession()]
	if session == nil {
		return Appended{}, rejection(ErrForgotten, codes.FailedPrecondition, ErrOutcomeUnknown).about(ResourceSession)
	}
	if known, ok := session.rows[call.Sequence]; ok {
		samePayload := func(a, b *synodpb.NewEntry) bool { return slices.Equal(a.Payload, b.Payload) }
		if !slices.EqualFunc(known.request.Entries, request.Entries, samePayload) ||
			afterOf(known.request) != afterOf(request) {
			return Appended{}, rejection(ErrConflict, codes.AlreadyExists, ErrNotAppended).about(ResourceKey)
		}
		known.appended.Duplicate = true
		return known.appended, known.err
	}
	if call.Sequence <= session.acknowledged {
		return Appended{}, rejection(ErrForgotten, codes.FailedPrecondition, ErrOutcomeUnknown).about(ResourceSequence)
	}
	if call.Sequence != session.last+1 {
		gap := rejection(ErrSequenceGap, codes.FailedPrecondition, ErrNotAppended)
		gap.Metadata = map[string]string{"expected_sequence": fmt.Sprint(session.last + 1)}
		return Appended{}, gap
	}
	if slices.ContainsFunc(request.Entries, func(entry *synodpb.NewEntry) bool { return string(entry.Payload) == oversized }) {
		return Appended{}, rejection(ErrTooLarge, codes.ResourceExhausted, ErrNotAppended).about(ResourceEntry)
	}
	session.last = call.Sequence
	session.acknowledged = max(session.acknowledged, call.Acknowledged)
	for sequence := range session.rows {
		if sequence <= call.Acknowledged {
			delete(session.rows, sequence)
		}
	}
	result := row{request: request}
	tail := uint64(len(m.entries))
	if afterOf(request) > tail {
		result.err = rejection(ErrBeyondTail, codes.OutOfRange, ErrNotAppended)
	} else {
		for _, entry := range request.Entries {
			m.entries = append(m.entries, string(entry.Payload))
		}
		result.appended = Appended{FirstIndex: tail + 1, LastIndex: uint64(len(m.entries))}
	}
	session.rows[call.Sequence] = result
	return result.appended, result.err
}

// try floats between client and log. It can be applied also when nobody waits for its answer.
type try struct {
	sequence   uint64
	request    *synodpb.AppendRequest
	connection int
}

type world struct {
	t          *testing.T
	client     *Client
	ordered    ordered
	log        model
	floating   []try
	connection int
	now        time.Time
	callers    []*Pending
}

// idle: no caller waits.
func (o *ordered) idle() bool {
	for _, slot := range o.slots {
		if slot.caller != nil {
			return false
		}
	}
	for _, job := range o.waiting {
		if !job.caller.ended() {
			return false
		}
	}
	return true
}

func newWorld(t *testing.T) *world {
	return &world{
		t: t, client: &Client{}, ordered: newOrdered(), log: model{sessions: map[uint64]*remembered{}},
		now: time.Unix(1_000_000, 0),
	}
}

// call appends with a deadline so far from now.
func (w *world) call(span time.Duration) {
	caller := &Pending{client: w.client, done: make(chan struct{}), cancel: func() {}, deadline: w.now.Add(span)}
	payload := fmt.Sprint("call ", len(w.callers))
	w.callers = append(w.callers, caller)
	w.ordered.waiting = append(w.ordered.waiting, job{caller: caller, request: w.encode(payload)})
}

func (w *world) encode(payload string) *encodedAppend {
	return mustEncode(w.t, []NewEntry{{Payload: []byte(payload)}})
}

func (w *world) send() {
	if w.ordered.needsSession() {
		w.log.opened++
		w.log.sessions[w.log.opened] = &remembered{rows: map[uint64]row{}}
		w.ordered.opened(w.log.opened)
	}
	for {
		next := w.ordered.take(w.now)
		if next.request == nil {
			return
		}
		sequence, deadline := next.sequence, next.deadline
		request := decodeGroup(w.t, newGroupRequest(1, []outgoing{next}, w.now)).Appends[0]
		if !deadline.After(w.now) {
			w.t.Errorf("number %d was sent after its deadline", sequence)
		}
		w.floating = append(w.floating, try{sequence: sequence, request: request, connection: w.connection})
	}
}

func (w *world) pick(at int) (try, bool) {
	if len(w.floating) == 0 {
		return try{}, false
	}
	at %= len(w.floating)
	one := w.floating[at]
	w.floating = slices.Delete(w.floating, at, at+1)
	return one, true
}

// apply applies a try, and answers it if its connection is still there.
func (w *world) apply(at int) {
	one, ok := w.pick(at)
	if !ok {
		return
	}
	appended, err := w.log.apply(one.request)
	if one.connection != w.connection {
		return
	}
	if err == nil {
		w.ordered.appended(one.sequence, appended)
	} else {
		w.ordered.failed(one.sequence, err, true, w.now)
	}
}

func (w *world) fail(at int, err *Error, stays, left bool) {
	one, ok := w.pick(at)
	if !ok {
		return
	}
	if one.connection == w.connection {
		w.ordered.failed(one.sequence, err, left, w.now)
	}
	if stays {
		one.connection = -1
		w.floating = append(w.floating, one)
	}
}

// pass lets time pass. A context ends a little after its append's deadline.
func (w *world) pass(span time.Duration) {
	w.now = w.now.Add(span)
	for _, caller := range w.callers {
		if !caller.deadline.Add(10 * time.Millisecond).After(w.now) {
			w.ordered.giveUp(caller, context.DeadlineExceeded)
		}
	}
}

func (w *world) cut() {
	w.connection++
	w.ordered.cut(local(ErrTransport, "cut"))
}

func (w *world) act(random *rand.Rand) {
	at := random.IntN(6)
	switch action := random.IntN(23); {
	case action < 4:
		w.call(time.Duration(1+random.IntN(400)) * time.Millisecond)
		if random.IntN(8) == 0 {
			w.ordered.waiting[len(w.ordered.waiting)-1].request = w.encode(oversized)
		}
	case action < 8:
		w.send()
	case action < 14:
		w.apply(at)
	case action < 16:
		w.fail(at, noLeader(), false, true)
	case action < 17:
		w.fail(at, rejection(ErrUndecided, codes.Unavailable, ErrOutcomeUnknown), true, true)
	case action < 18:
		w.fail(at, local(ErrTransport, "the connection broke"), false, false)
	case action < 19:
		w.cut()
	case action < 20:
		clear(w.log.sessions)
	case action < 22:
		w.pass(time.Duration(1+random.IntN(300)) * time.Millisecond)
	case len(w.callers) > 0:
		w.ordered.giveUp(w.callers[random.IntN(len(w.callers))], context.Canceled)
	}
}

// heal applies everything in its order until every append has ended. What still floats may come late.
func (w *world) heal() {
	w.t.Helper()
	for range 10_000 {
		if w.ordered.idle() {
			break
		}
		w.send()
		w.apply(0)
		w.pass(time.Millisecond)
	}
	if !w.ordered.idle() {
		w.t.Fatal("an append never ended")
	}
	for len(w.floating) > 0 {
		w.apply(0)
	}
}

func (w *world) check() {
	w.t.Helper()
	last := uint64(0)
	for number, caller := range w.callers {
		payload := fmt.Sprint("call ", number)
		var places []uint64
		for at, entry := range w.log.entries {
			if entry == payload {
				places = append(places, uint64(at)+1)
			}
		}
		if len(places) > 1 {
			w.t.Errorf("%s is in the log at %v", payload, places)
		}
		appended, err := caller.Wait()
		switch {
		case err == nil:
			if !slices.Equal(places, []uint64{appended.FirstIndex}) {
				w.t.Errorf("%s was acknowledged at %d and is at %v", payload, appended.FirstIndex, places)
			}
			if appended.FirstIndex <= last {
				w.t.Errorf("%s overtook an earlier call", payload)
			}
			last = appended.FirstIndex
		case errors.Is(err, ErrNotAppended) && len(places) > 0:
			w.t.Errorf("%s was rejected (%v) and is at %v", payload, err, places)
		case !errors.Is(err, ErrNotAppended) && !errors.Is(err, ErrOutcomeUnknown):
			w.t.Errorf("%s has no outcome: %v", payload, err)
		}
	}
	if slices.Contains(w.log.entries, "") {
		w.t.Error("a filler was appended")
	}
	if w.ordered.bytes != 0 {
		w.t.Errorf("%d bytes are counted as in flight, and nothing is", w.ordered.bytes)
	}
}

func TestEveryOutcomeIsTrue(t *testing.T) {
	for seed := range uint64(5_000) {
		random := rand.New(rand.NewPCG(seed, 0))
		world := newWorld(t)
		for range 1 + random.IntN(120) {
			world.act(random)
		}
		world.heal()
		world.check()
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// A rejected call that nothing follows uses no number up, and needs no filler.
func TestTheLastNumberIsGivenBack(t *testing.T) {
	world := newWorld(t)
	world.call(10 * time.Millisecond)
	world.send()
	world.fail(0, noLeader(), false, true)
	world.pass(20 * time.Millisecond)
	if world.ordered.hasWork() {
		t.Fatal("something is left to send")
	}
	world.call(10 * time.Millisecond)
	world.send()
	if call := world.floating[0].request.GetSession(); call.Sequence != 1 || call.Acknowledged != 0 {
		t.Errorf("the next call has number %d", call.Sequence)
	}
}

// A recovery can lose acknowledged entries, and with them the session's last numbers (docs: operate/recover.md). Later calls
// go into a new session.
func TestALogThatLostItsLastEntriesGetsANewSession(t *testing.T) {
	world := newWorld(t)
	for range 3 {
		world.call(time.Second)
	}
	world.heal()
	world.log.entries = world.log.entries[:1]
	session := world.log.sessions[1]
	session.last, session.acknowledged = 1, 1
	maps.DeleteFunc(session.rows, func(sequence uint64, _ row) bool { return sequence > 1 })
	world.call(time.Second)
	world.heal()
	if appended, err := world.callers[3].Wait(); err != nil || appended.FirstIndex != 2 {
		t.Errorf("the next call ended at %d with %v", appended.FirstIndex, err)
	}
}

// While the member checks a condition, the next request can overtake it and be rejected, and that response can come last.
func TestALateSequenceGapKeepsTheSession(t *testing.T) {
	world := newWorld(t)
	world.call(time.Second)
	world.call(time.Second)
	world.send()
	_, gap := world.log.apply(world.floating[1].request)
	world.apply(0)
	world.fail(0, gap, false, true)
	world.heal()
	world.check()
	if world.log.opened != 1 {
		t.Errorf("%d sessions were opened", world.log.opened)
	}
}

// A number that may have been used is used up before the next one can be decided.
func TestAFillerTakesThePlaceOfWhatTimedOut(t *testing.T) {
	world := newWorld(t)
	world.call(10 * time.Millisecond)
	world.send()
	world.cut()
	world.pass(20 * time.Millisecond)
	world.call(time.Second)
	world.send()
	if filler := world.floating[1].request; len(filler.Entries[0].Payload) != 0 || afterOf(filler) == 0 {
		t.Errorf("no filler: %v", filler)
	}
	world.heal()
	world.check()
	if _, err := world.callers[0].Wait(); !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the first ended with %v", err)
	}
	if _, err := world.callers[1].Wait(); err != nil {
		t.Error(err)
	}
}

// While the member is away, appends whose contexts have ended must not pile up behind one that still waits.
func TestAppendsThatAreGivenUpAreForgotten(t *testing.T) {
	ordered := newOrdered()
	submit := func() *Pending {
		caller := &Pending{client: &Client{}, done: make(chan struct{}), cancel: func() {}}
		ordered.waiting = append(ordered.waiting, job{caller: caller})
		return caller
	}
	first := submit()
	for range 1_000 {
		ordered.giveUp(submit(), context.DeadlineExceeded)
	}
	if len(ordered.waiting) > 4 || ordered.waiting[0].caller != first {
		t.Errorf("%d are still there", len(ordered.waiting))
	}
}

func TestARejectedAppendFailsAlone(t *testing.T) {
	world := newWorld(t)
	for range 6 {
		world.call(time.Second)
	}
	world.ordered.waiting[1].request = world.encode(oversized)
	world.heal()
	world.check()
	for at, caller := range world.callers {
		if _, err := caller.Wait(); (at == 1 && !errors.Is(err, ErrTooLarge)) || (at != 1 && err != nil) {
			t.Errorf("append %d ended with %v", at, err)
		}
	}
}

func TestAnEarlierRejectionIsNotTheCauseOfALaterTimeout(t *testing.T) {
	world := newWorld(t)
	world.call(time.Second)
	world.send()
	world.fail(0, rejection(ErrFenced, codes.FailedPrecondition, ErrNotAppended), false, true)
	world.call(time.Second)
	world.heal()
	world.call(time.Second)
	world.pass(2 * time.Second)
	if _, err := world.callers[2].Wait(); errors.Is(err, ErrFenced) || !errors.Is(err, ErrNotAppended) {
		t.Errorf("an append that was never sent ended with %v", err)
	}
}

// The response to an attempt after the deadline may come after the context's end, which would make a certain rejection an
// unknown outcome.
func TestNothingIsSentAfterItsDeadline(t *testing.T) {
	world := newWorld(t)
	world.call(10 * time.Millisecond)
	world.send()
	world.fail(0, noLeader(), false, true)
	world.call(10 * time.Millisecond)
	world.call(time.Second)
	// The deadlines have passed, but the contexts have not ended yet.
	world.now = world.now.Add(10 * time.Millisecond)
	world.send()
	if len(world.floating) != 1 || string(world.floating[0].request.Entries[0].Payload) != "call 2" {
		t.Fatalf("%d requests were sent: %v", len(world.floating), world.floating)
	}
	world.heal()
	world.check()
	for _, caller := range world.callers[:2] {
		_, err := caller.Wait()
		if !errors.Is(err, ErrNotAppended) || !errors.Is(err, ErrNoLeader) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("an append ended with %v", err)
		}
	}
}

func TestNoKeyedAttemptIsSentAfterItsDeadline(t *testing.T) {
	appender := newAppender(nil)
	appender.stream = &grpc.GenericClientStream[synodpb.AppendStreamRequest, synodpb.AppendStreamResponse]{}
	late := appender.enqueue(&encodedAppend{size: 1}, time.Now())
	timely := appender.enqueue(&encodedAppend{size: 1}, time.Now().Add(time.Hour))
	if requests, _, _ := appender.advance(); len(requests) != 1 || late.sent || !timely.sent {
		t.Errorf("%d requests were sent", len(requests))
	}
}

func TestATimeoutDoesNotReportTheRejectionOfAnotherAppend(t *testing.T) {
	world := newWorld(t)
	world.call(time.Second)
	world.call(time.Second)
	world.send()
	world.fail(0, noLeader(), false, true)
	world.fail(0, rejection(ErrFenced, codes.FailedPrecondition, ErrNotAppended), false, true)
	world.pass(2 * time.Second)
	for at, reason := range []Reason{ErrNoLeader, ErrFenced} {
		if _, err := world.callers[at].Wait(); !errors.Is(err, reason) {
			t.Errorf("append %d ended with %v", at, err)
		}
	}
}

func afterOf(request *synodpb.AppendRequest) uint64 {
	if len(request.Conditions) == 0 {
		return 0
	}
	return request.Conditions[0].After
}

func TestAnErrorStatesOneOutcome(t *testing.T) {
	unknown := local(ErrUndecided, "retry with the session")
	if text := finalError(unknown, true).Error(); text != "synod: "+unknownOutcome+" (OUTCOME_UNKNOWN)" {
		t.Errorf("an append that was sent ended with %q", text)
	}
	session := ordered{last: unknown}
	if err := session.notSent(nil); !errors.Is(err, ErrNotAppended) || !errors.Is(err, ErrNoLeader) {
		t.Errorf("an append that was never sent ended with %q", err)
	}
}

func TestOnlyAnIdleSessionIsReplaced(t *testing.T) {
	appender, now := newAppender(nil), time.Now()
	appender.ordered.opened(7)
	for _, minutes := range []time.Duration{0, 9, 9, 11} {
		now = now.Add(minutes * time.Minute)
		appender.replaceIdleSession(now)
		if isReplaced := appender.ordered.session == 0; isReplaced != (minutes > 10) {
			t.Errorf("after %d idle minutes the session is %d", minutes, appender.ordered.session)
		}
	}
}
