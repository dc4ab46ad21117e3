package synod

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"synod.dev/sdk/go/synodpb"
)

func mustEncode(t *testing.T, entries []NewEntry, options ...AppendOption) *encodedAppend {
	var set appendOptions
	if err := applyOptions(&set, options); err != nil {
		t.Fatal(err)
	}
	request, err := set.encode(entries)
	if err != nil {
		t.Fatal(err)
	}
	return request
}

func decodeGroup(t *testing.T, group *groupRequest) *synodpb.AppendStreamRequest {
	var decoded synodpb.AppendStreamRequest
	if err := proto.Unmarshal(group.encode(), &decoded); err != nil {
		t.Fatal(err)
	}
	return &decoded
}

// expectEncoding compares both the content and the size, on which the limits depend.
func expectEncoding(t *testing.T, got *encodedAppend, want *synodpb.AppendRequest) {
	t.Helper()
	var decoded synodpb.AppendRequest
	if err := proto.Unmarshal(got.wire, &decoded); err != nil || !proto.Equal(&decoded, want) || len(got.wire) != proto.Size(want) {
		t.Fatalf("got %v in %d bytes (%v), want %v in %d", &decoded, len(got.wire), err, want, proto.Size(want))
	}
	if got.hasKey != (want.GetKey() != nil) || got.hasAck != (want.Ack != nil) {
		t.Fatalf("hasKey is %v and hasAck is %v for %v", got.hasKey, got.hasAck, want)
	}
}

// combinations calls visit with each way to take one element from every list.
func combinations[T any](lists [][]T, taken []T, visit func([]T)) {
	if len(lists) == 0 {
		visit(taken)
		return
	}
	for _, element := range lists[0] {
		combinations(lists[1:], append(taken, element), visit)
	}
}

// A new field needs a place in the encoder and in the tests below, or else a decision that this SDK does not send it.
func TestTheEncoderKnowsEveryField(t *testing.T) {
	for message, want := range map[proto.Message]string{
		&synodpb.AppendStreamRequest{}: "appends request_id timeout_ms",
		// This SDK sends neither required_queues nor the stream of a condition.
		&synodpb.AppendRequest{}: "ack cancel conditions entries fence key lock required_queues session table",
		&synodpb.Condition{}:     "after fail_if position retained_only stream version",
		&synodpb.NewEntry{}:      "delay due_time headers payload tags tombstone type",
		&synodpb.Query{}:         "items",
		&synodpb.QueryItem{}:     "categories tags types",
		&synodpb.SessionCall{}:   "acknowledged sequence session",
	} {
		descriptor := message.ProtoReflect().Descriptor()
		var names []string
		for at := range descriptor.Fields().Len() {
			names = append(names, string(descriptor.Fields().Get(at).Name()))
		}
		slices.Sort(names)
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s has the fields %q, but the encoder was written for %q", descriptor.Name(), got, want)
		}
	}
}

func TestEveryEntryEncodesAsWithTheGeneratedCode(t *testing.T) {
	// A choice is what the caller gives, and what the member must get.
	type choice struct {
		entry  NewEntry
		option AppendOption
		want   *synodpb.NewEntry
	}
	type wire = synodpb.NewEntry
	payload := func(size int) choice {
		content := bytes.Repeat([]byte{0xff}, size)
		return choice{entry: NewEntry{Payload: content}, want: &wire{Payload: content}}
	}
	delayed := func(delay time.Duration) *wire {
		return &wire{Due: &synodpb.NewEntry_Delay{Delay: durationpb.New(delay)}}
	}
	due := func(at time.Time) *wire { return &wire{Due: &synodpb.NewEntry_DueTime{DueTime: timestamppb.New(at)}} }
	long, later, early := strings.Repeat("v", 200), time.Unix(1_800_000_000, 7), time.Unix(-5, 1)
	fields := [][]choice{
		// The length of a message takes one byte up to 127, and two up to 16,383.
		{{}, payload(125), payload(126), payload(16_380), payload(16_381)},
		{
			{}, {option: WithHeader("", ""), want: &wire{Headers: map[string]string{"": ""}}},
			{NewEntry{Headers: map[string]string{"a": long, "b": ""}}, WithHeader("b", "x"), &wire{Headers: map[string]string{"a": long, "b": ""}}},
		},
		{{}, {option: WithType("t"), want: &wire{Type: "t"}}, {NewEntry{Type: "é"}, WithType("t"), &wire{Type: "é"}}},
		{{}, {NewEntry{Tags: []string{"b", "", "a"}}, WithTags(strings.Fields("g f e d c b")...), &wire{Tags: strings.Split(",a,b,c,d,e,f,g", ",")}}},
		{{}, {entry: NewEntry{Tombstone: TombstoneErase}, want: &wire{Tombstone: synodpb.Tombstone_TOMBSTONE_ERASE}}},
		{
			{}, {option: WithDelay(1), want: delayed(1)}, {option: WithDueTime(early), want: due(early)},
			{NewEntry{Delay: time.Hour + 1}, WithDueTime(later), delayed(time.Hour + 1)}, {NewEntry{DueTime: later}, WithDelay(1), due(later)},
			{entry: NewEntry{DueTime: time.Unix(0, 0)}, want: due(time.Unix(0, 0))},
		},
	}
	combinations(fields, nil, func(choices []choice) {
		entry := NewEntry{
			Payload: choices[0].entry.Payload, Headers: choices[1].entry.Headers, Type: choices[2].entry.Type, Tags: choices[3].entry.Tags,
			Tombstone: choices[4].entry.Tombstone, Delay: choices[5].entry.Delay, DueTime: choices[5].entry.DueTime,
		}
		var options []AppendOption
		want := &wire{}
		for _, choice := range choices {
			if choice.option != nil {
				options = append(options, choice.option)
			}
			proto.Merge(want, choice.want)
		}
		got := mustEncode(t, []NewEntry{entry, entry}, options...)
		expectEncoding(t, got, &synodpb.AppendRequest{Entries: []*wire{want, want}})
		if items := 2 * (1 + len(want.Headers) + len(want.Tags)); got.size != len(got.wire)+items*itemBytes {
			t.Fatalf("%d bytes and %d items count as %d", len(got.wire), items, got.size)
		}
	})
}

func TestEveryOptionEncodesAsWithTheGeneratedCode(t *testing.T) {
	type wire = synodpb.AppendRequest
	type choice struct {
		options []AppendOption
		want    *wire
		guards  int
	}
	with := func(options ...AppendOption) []AppendOption { return options }
	conditions := func(list ...*synodpb.Condition) *wire { return &wire{Conditions: list} }
	key := func(key *synodpb.IdempotencyKey) *wire { return &wire{Identity: &synodpb.AppendRequest_Key{Key: key}} }
	all, long := &synodpb.Query{}, strings.Repeat("t", 200)
	query := Match(QueryItem{Types: []string{"a", long}, Tags: []string{"b"}}, QueryItem{Categories: []string{"c"}})
	wireQuery := &synodpb.Query{Items: []*synodpb.QueryItem{{Types: []string{"a", long}, Tags: []string{"b"}}, {Categories: []string{"c"}}}}
	job, receipts := Job{Queue: "q", Receipt: "r"}, []string{"r"}
	fields := [][]choice{
		{
			{},
			{with(WithCondition(Condition{FailIf: query.Or(AllEntries())})), conditions(&synodpb.Condition{FailIf: all}), 4},
			{
				with(WithCondition(Condition{FailIf: query, After: 9, Exact: true}), func(a *appendOptions) { a.position = "p" }),
				conditions(&synodpb.Condition{FailIf: wireQuery, Version: new(uint64(9)), Position: "p"}), 10,
			},
			{
				with(WithConditions(Condition{FailIf: query, After: math.MaxUint64, RetainedOnly: true}), WithCondition(Condition{FailIf: AllEntries(), Exact: true})),
				conditions(&synodpb.Condition{FailIf: all, Version: new(uint64(0))}, &synodpb.Condition{FailIf: wireQuery, After: math.MaxUint64, RetainedOnly: true}), 14,
			},
		},
		{
			{}, {with(WithAck(job)), &wire{Ack: &synodpb.Acknowledgement{Queue: "q", Receipts: receipts}}, 1},
			{with(WithLease(job)), &wire{Ack: &synodpb.Acknowledgement{Queue: "q", Receipts: receipts, KeepLeases: true}}, 1},
		},
		{{}, {with(WithCancel("q", 1, 2)), &wire{Cancel: &synodpb.Cancellation{Queue: "q", Indexes: []uint64{1, 2}}}, 2}},
		{{}, {with(WithFence(0)), &wire{Fence: new(uint64(0))}, 0}},
		{{}, {with(WithLock(&HeldLock{Name: "l", Token: 3})), &wire{Lock: &synodpb.LockToken{Name: "l", Token: 3}}, 0}},
		{{}, {with(func(a *appendOptions) { a.table = "t" }), &wire{Table: "t"}, 0}},
		{
			{}, {with(WithKey("")), key(&synodpb.IdempotencyKey{}), 0},
			{with(WithKey("k"), WithMintedAt(0)), key(&synodpb.IdempotencyKey{Key: []byte("k"), MintedAt: new(uint64(0))}), 0},
		},
	}
	combinations(fields, nil, func(choices []choice) {
		var options []AppendOption
		want, guards := &wire{Entries: []*synodpb.NewEntry{{}}}, 0
		for _, choice := range choices {
			options, guards = append(options, choice.options...), guards+choice.guards
			proto.Merge(want, choice.want)
		}
		got := mustEncode(t, []NewEntry{{}}, options...)
		expectEncoding(t, got, want)
		if got.guards != guards {
			t.Fatalf("%v has %d guards, want %d", want, got.guards, guards)
		}
	})
}

func TestAGroupGivesEachAppendItsIdentity(t *testing.T) {
	now, payload := time.Now(), make([]byte, 300)
	entries, wireEntries := []NewEntry{{Payload: payload}}, []*synodpb.NewEntry{{Payload: payload}}
	plain, keyed := mustEncode(t, entries), mustEncode(t, entries, WithKey("k"))
	numbered := func(session, sequence, acknowledged uint64) *synodpb.AppendRequest {
		call := &synodpb.SessionCall{Session: session, Sequence: sequence, Acknowledged: acknowledged}
		return &synodpb.AppendRequest{Entries: wireEntries, Identity: &synodpb.AppendRequest_Session{Session: call}}
	}
	want := &synodpb.AppendStreamRequest{RequestId: 7, TimeoutMs: 1_000, Appends: []*synodpb.AppendRequest{
		numbered(5, 1, 0),
		{Entries: wireEntries, Identity: &synodpb.AppendRequest_Key{Key: &synodpb.IdempotencyKey{Key: []byte("k")}}},
		numbered(math.MaxUint64, math.MaxUint64-1, math.MaxUint64-2),
	}}
	got := decodeGroup(t, newGroupRequest(7, []outgoing{
		{request: plain, deadline: now.Add(time.Minute), session: 5, sequence: 1},
		{request: keyed, deadline: now.Add(time.Second)},
		{request: plain, deadline: now.Add(time.Minute), session: math.MaxUint64, sequence: math.MaxUint64 - 1, acknowledged: math.MaxUint64 - 2},
	}, now))
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestAnEncodedAppendSharesNoMemory(t *testing.T) {
	payload := []byte("first")
	first := mustEncode(t, []NewEntry{{Payload: payload}})
	clear(payload)
	mustEncode(t, []NewEntry{{Payload: []byte("other")}})
	expectEncoding(t, first, &synodpb.AppendRequest{Entries: []*synodpb.NewEntry{{Payload: []byte("first")}}})
}

func TestAllocationsDoNotGrowWithEntriesOrAppends(t *testing.T) {
	entries := slices.Repeat([]NewEntry{{Payload: make([]byte, 200), Type: "t", Tags: []string{"b", "a"}, Delay: 1}}, 100)
	options := &appendOptions{conditions: []Condition{{FailIf: Tags("a"), Exact: true}}}
	// The whole of encode is not measured, because its pool drops buffers at random under the race detector.
	encoder := appendEncoder{wire: make([]byte, 0, 1<<20)}
	allocations := testing.AllocsPerRun(10, func() {
		_, _ = encoder.conditions(options), encoder.rareFields(options)
		for at := range entries {
			_ = encoder.entry(&entries[at], options)
		}
	})
	if allocations > 0 {
		t.Errorf("the fields of an append need %v allocations", allocations)
	}
	group := &groupRequest{appends: slices.Repeat([]outgoing{{request: mustEncode(t, entries[:1]), session: math.MaxUint64}}, groupAppends)}
	if allocations := testing.AllocsPerRun(10, func() { group.encode() }); allocations > 2 {
		t.Errorf("a group needs %v allocations", allocations)
	}
}
