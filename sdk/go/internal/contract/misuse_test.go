package contract

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

// Random sequences of valid and invalid calls, cancellations, mutations of arguments and closes, with member faults and
// restores. The valid calls must behave as if the others had not been made.
//
// The seed is fixed. SYNOD_MISUSE_RUNS=200 runs that many sequences with a fresh seed.
func TestMisuse(t *testing.T) {
	runs := os.Getenv("SYNOD_MISUSE_RUNS")
	// A sequence depends on the timing of real processes, so it cannot be shrunk.
	settings := map[string]string{"checks": cmp.Or(runs, "6"), "steps": "40", "shrinktime": "0s", "nofailfile": "true"}
	if runs == "" {
		settings["seed"] = "1"
	}
	for name, value := range settings {
		if err := flag.Set("rapid."+name, value); err != nil {
			t.Fatal(err)
		}
	}
	defer slog.SetLogLoggerLevel(slog.SetLogLoggerLevel(slog.LevelError))
	cluster := synodtest.Start(t, 3)
	rapid.Check(t, func(t *rapid.T) {
		m := &misuse{cluster: cluster}
		m.connect(t)
		defer func() { _ = m.client.Close() }()
		m.model = m.readFrom(t, 1)
		t.Repeat(rapid.StateMachineActions(m))
		m.Settle(t)
		for _, reader := range m.readers {
			for reader.due <= len(m.model) {
				entry, err := reader.Next(t.Context())
				m.delivered(t, reader, entry, err)
			}
		}
	})
}

// echo counts the entries but for junk, and returns each payload.
type echo struct{ count int }

func (e *echo) Apply(entry synod.Entry) (string, error) {
	if strings.HasPrefix(entry.Text(), "junk") {
		return "", machine.ErrInvalidEntry
	}
	e.count++
	return entry.Text(), nil
}

func (e *echo) Snapshot() (io.WriterTo, error) { return strings.NewReader(fmt.Sprint(e.count)), nil }
func (e *echo) Restore(state io.Reader) error  { return errOf(fmt.Fscan(state, &e.count)) }

type submission struct {
	*synod.Pending
	payloads []string
	keyed    bool
	// optional: its context ends early, so it may be missing.
	optional bool
	// rejection is the reason that it must fail with.
	rejection synod.Reason
	resource  synod.Resource
}

type reader struct {
	*synod.Subscription
	due int
}

// misuse is the state of a sequence. Its exported methods are the actions.
type misuse struct {
	cluster *synodtest.Cluster
	client  *synod.Client
	echo    *echo
	replica *machine.Replica[string]
	// model is the expected log.
	model             []string
	pending           []submission
	readers           []*reader
	faulted, restored bool
}

var payloads int

func unique(prefix string) string {
	payloads++
	return fmt.Sprint(prefix, " ", payloads)
}

// want fails unless err is the target; nil wants success.
func want(t *rapid.T, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("got %v, want %v", err, target)
	}
}

func brief(t *rapid.T) context.Context {
	span := rapid.SampledFrom([]time.Duration{0, 50 * time.Microsecond, 2 * time.Millisecond}).Draw(t, "span")
	if rapid.Bool().Draw(t, "deadline") {
		ctx, cancel := context.WithTimeout(t.Context(), span)
		t.Cleanup(cancel)
		return ctx
	}
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(span, cancel)
	return ctx
}

func (m *misuse) connect(t *rapid.T, options ...synod.Option) {
	m.client, m.echo, m.readers = m.cluster.Client(0, append(options, synod.WithTimeout(time.Minute))...), &echo{}, nil
	var err error
	m.replica, err = machine.Start(t.Context(), m.client, m.echo, machine.CheckpointEvery(50))
	want(t, err, nil)
}

func (m *misuse) readFrom(t *rapid.T, index int) (texts []string) {
	for entry, err := range m.client.Read(t.Context(), synod.FromIndex(uint64(index))) {
		want(t, err, nil)
		texts = append(texts, entry.Text())
	}
	return texts
}

// Check does nothing: to wait for the appends after each action would leave none in flight.
func (m *misuse) Check(*rapid.T) {}

func (m *misuse) AppendAndOverwrite(t *rapid.T) {
	size, keyed := rapid.IntRange(1, 3).Draw(t, "size"), rapid.Bool().Draw(t, "keyed")
	for range rapid.SampledFrom([]int{1, 20}).Draw(t, "times") {
		headers, one := map[string]string{"h": "v"}, submission{keyed: keyed}
		var entries []synod.NewEntry
		for at := range size {
			one.payloads = append(one.payloads, unique("entry"))
			entries = append(entries, synod.NewEntry{Payload: []byte(one.payloads[at]), Headers: headers})
		}
		var options []synod.AppendOption
		if keyed {
			options = append(options, synod.WithKey(unique("key")))
		}
		one.Pending = m.client.Submit(t.Context(), entries, options...)
		m.pending = append(m.pending, one)
		headers["no name"] = "invalid"
		clear(entries[0].Payload)
		clear(entries)
	}
}

func (m *misuse) AbandonAppend(t *rapid.T) {
	payload := unique("entry")
	pending := m.client.Submit(brief(t), []synod.NewEntry{{Payload: []byte(payload)}})
	m.pending = append(m.pending, submission{Pending: pending, payloads: []string{payload}, optional: true})
}

func (m *misuse) RejectedAppend(t *rapid.T) {
	one, plain := []synod.NewEntry{{}}, synod.WithHeader("h", "v")
	cases := []struct {
		entries  []synod.NewEntry
		option   synod.AppendOption
		reason   synod.Reason
		resource synod.Resource
	}{
		{nil, plain, synod.ErrInvalid, synod.ResourceEntry},
		{one, synod.WithHeader("no name", ""), synod.ErrInvalid, ""},
		{one, synod.WithKey(""), synod.ErrInvalid, ""},
		{one, synod.WithKey(strings.Repeat("k", 9<<20)), synod.ErrTooLarge, synod.ResourceRequest},
		{one, synod.WithCondition(synod.LastIndexIs(1 << 60)), synod.ErrBeyondTail, ""},
		{[]synod.NewEntry{{Payload: make([]byte, 1<<20+1)}}, plain, synod.ErrTooLarge, synod.ResourceEntry},
		{make([]synod.NewEntry, 20_000), plain, synod.ErrTooLarge, synod.ResourceRequest},
	}
	c := cases[rapid.IntRange(0, len(cases)-1).Draw(t, "case")]
	m.pending = append(m.pending, submission{Pending: m.client.Submit(t.Context(), c.entries, c.option), rejection: c.reason, resource: c.resource})
}

func (m *misuse) InvalidCalls(t *rapid.T) {
	for _, mistake := range mistakes(m.client) {
		want(t, mistake.call(), synod.ErrInvalidArgument)
	}
	want(t, errOf(m.replica.Propose(t.Context(), nil, nil)), synod.ErrInvalidArgument)
	want(t, m.replica.Query(t.Context(), nil), synod.ErrInvalidArgument)
}

func (m *misuse) CancelRequests(t *rapid.T) {
	_, _ = m.client.Tail(brief(t), synod.Linearizable)
	_, _ = m.client.Subscribe(brief(t), synod.FromNow())
	_, _ = m.client.NewestCheckpoint(brief(t), "", synod.Linearizable)
	_ = m.replica.Query(brief(t), func() {})
}

func (m *misuse) Propose(t *rapid.T) {
	m.Settle(t)
	kind := rapid.SampledFrom([]string{"command", "junk"}).Draw(t, "kind")
	command := unique(kind)
	if result, err := m.replica.Propose(t.Context(), []byte(command)); kind == "junk" {
		want(t, err, machine.ErrInvalidEntry)
	} else if result != command {
		t.Fatalf("%s returned %q, %v", command, result, err)
	}
	m.model = append(m.model, command)
	valid := slices.DeleteFunc(slices.Clone(m.model), func(text string) bool { return strings.HasPrefix(text, "junk") })
	var count int
	if err := m.replica.Query(t.Context(), func() { count = m.echo.count }); count != len(valid) {
		t.Fatalf("the replica counts %d, not %d: %v", count, len(valid), err)
	}
}

func (m *misuse) Subscribe(t *rapid.T) {
	m.Settle(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	subscription, err := m.client.Subscribe(ctx, synod.FromNow())
	want(t, err, nil)
	m.readers = append(m.readers, &reader{subscription, len(m.model) + 1})
}

func (m *misuse) WaitBriefly(t *rapid.T) {
	if len(m.readers) == 0 {
		t.Skip()
	}
	reader, ctx := m.readers[rapid.IntRange(0, len(m.readers)-1).Draw(t, "reader")], brief(t)
	if entry, err := reader.Next(ctx); err == nil || !errors.Is(err, ctx.Err()) {
		m.Settle(t)
		m.delivered(t, reader, entry, err)
	}
}

func (m *misuse) delivered(t *rapid.T, reader *reader, entry synod.Entry, err error) {
	if err != nil || entry.Index != uint64(reader.due) || entry.Text() != m.model[reader.due-1] {
		t.Fatalf("got %+v, %v, want entry %d", entry, err, reader.due)
	}
	reader.due++
}

func (m *misuse) CloseSubscription(t *rapid.T) {
	if len(m.readers) == 0 {
		t.Skip()
	}
	want(t, m.readers[0].Close(), nil)
	want(t, errOf(m.readers[0].Next(t.Context())), io.EOF)
	m.readers = m.readers[1:]
}

func (m *misuse) CloseWithAppendsInFlight(t *rapid.T) {
	m.Settle(t)
	id, err := m.client.LogID(t.Context())
	m.AppendAndOverwrite(t)
	want(t, errors.Join(err, m.client.Close()), nil)
	m.everythingFails(t, synod.ErrClosed)
	m.connect(t, synod.WithLogID(id))
}

func (m *misuse) everythingFails(t *rapid.T, reason synod.Reason) {
	ctx := t.Context()
	want(t, errOf(m.client.Append(ctx, nil)), reason)
	want(t, errOf(m.client.Append(ctx, nil, synod.WithKey("x"))), reason)
	want(t, lastErr(m.client.Read(ctx)), reason)
	want(t, errOf(m.client.Subscribe(ctx, synod.FromNow())), reason)
	want(t, errOf(m.replica.Propose(ctx, nil)), reason)
	want(t, m.replica.Wait(ctx, 1<<60), reason)
	want(t, m.replica.QueryLocal(ctx, func() {}), reason)
	for _, reader := range m.readers {
		want(t, lastErr(reader.All(ctx)), reason)
	}
}

func (m *misuse) Fault(t *rapid.T) {
	if m.faulted {
		t.Skip()
	}
	m.faulted = true
	member, begin, end := rapid.IntRange(0, 2).Draw(t, "member"), m.cluster.Pause, m.cluster.Resume
	if rapid.Bool().Draw(t, "kill") {
		begin, end = m.cluster.Kill, m.cluster.Restart
	}
	m.AppendAndOverwrite(t)
	begin(member)
	defer end(member)
	m.AbandonAppend(t)
	m.AppendAndOverwrite(t)
}

func (m *misuse) Restore(t *rapid.T) {
	if m.restored {
		t.Skip()
	}
	m.restored = true
	m.Settle(t)
	m.cluster.Backup()
	want(t, errOf(m.client.Append(t.Context(), []byte("undone"))), nil)
	m.cluster.Restore()
	m.everythingFails(t, synod.ErrOtherLog)
	want(t, m.client.Close(), nil)
	m.connect(t)
}

// Settle waits for all appends, checks the new entries, and adds them to the model.
func (m *misuse) Settle(t *rapid.T) {
	for _, one := range m.pending {
		<-one.Done()
	}
	// The session is ordered: after this append no abandoned one can enter the log.
	marker := unique("marker")
	want(t, errOf(m.client.Append(t.Context(), []byte(marker))), nil)
	actual := m.readFrom(t, len(m.model)+1)
	var ordered, keyed []string
	for _, one := range m.pending {
		appended, err := one.Wait()
		switch {
		case one.rejection != "":
			want(t, err, one.rejection)
			if one.resource != "" {
				want(t, err, one.resource)
			}
		case one.optional && err != nil:
			if errors.Is(err, synod.ErrOutcomeUnknown) && slices.Contains(actual, one.payloads[0]) {
				ordered = append(ordered, one.payloads...)
			}
		case err != nil || !slices.Equal(actual[int(appended.FirstIndex)-len(m.model)-1:int(appended.LastIndex)-len(m.model)], one.payloads):
			t.Fatalf("%q: %+v, %v; the log has %q", one.payloads, appended, err, actual)
		case one.keyed:
			keyed = append(keyed, one.payloads...)
		default:
			ordered = append(ordered, one.payloads...)
		}
	}
	unkeyed := slices.DeleteFunc(slices.Clone(actual), func(text string) bool { return slices.Contains(keyed, text) })
	if !slices.Equal(unkeyed, append(ordered, marker)) || len(actual) != len(unkeyed)+len(keyed) {
		t.Fatalf("the log has %q, want %q and %q", actual, ordered, keyed)
	}
	m.model, m.pending = append(m.model, actual...), nil
}
