package main

import (
	"encoding/json"
	"strconv"
	"time"
	"unicode/utf8"

	"synod.dev/sdk/go/synod"
)

// arguments are those of all calls.
type arguments struct {
	Entries              []payload       `json:"entries"`
	Key                  *string         `json:"key"`
	MintedAt             *uint64         `json:"minted_at"`
	LastIndexIs          *uint64         `json:"last_index_is"`
	Fence                *uint64         `json:"fence"`
	TimeoutMs            *int64          `json:"timeout_ms"`
	CancelAfterMs        *int64          `json:"cancel_after_ms"`
	Client               string          `json:"client"`
	LogID                *string         `json:"log_id"`
	Socket               *string         `json:"socket"`
	CheckpointIntervalMs *int64          `json:"checkpoint_interval_ms"`
	From                 *uint64         `json:"from"`
	Limit                *uint64         `json:"limit"`
	Reverse              bool            `json:"reverse"`
	Consistency          *consistency    `json:"consistency"`
	Start                *start          `json:"start"`
	End                  *end            `json:"end"`
	Take                 *int            `json:"take"`
	Count                int             `json:"count"`
	Stream               *stream         `json:"stream"`
	Name                 string          `json:"name"`
	Index                *uint64         `json:"index"`
	ExpiryMs             *int64          `json:"expiry_ms"`
	State                *payload        `json:"state"`
	Size                 int             `json:"size"`
	CheckpointEvery      *uint64         `json:"checkpoint_every"`
	PositionTime         time.Time       `json:"position_time"`
	Local                bool            `json:"local"`
	Command              json.RawMessage `json:"command"`
	Query                *query          `json:"query"`
	Condition            *condition      `json:"condition"`
	Expected             version         `json:"expected"`
	Ack                  []string        `json:"ack"`
	RetainedOnly         bool            `json:"retained_only"`
	Raw                  bool            `json:"raw"`
	Erase                bool            `json:"erase"`
	Category             *string         `json:"category"`
	AfterName            string          `json:"after_name"`
	machineArguments
	projectionArguments
	queueArguments
	coordinationArguments
}

func (a arguments) mode() (mode synod.Mode) {
	if a.RetainedOnly {
		mode |= synod.RetainedOnly
	}
	if a.Raw {
		mode |= synod.Raw
	}
	return mode
}

func milliseconds(count int64) time.Duration { return time.Duration(count) * time.Millisecond }

func orZero[T any](given *T) (value T) {
	if given != nil {
		value = *given
	}
	return value
}

func (a arguments) index() uint64 { return orZero(a.Index) }

func (a arguments) key() string { return orZero(a.Key) }

func timeJSON(at time.Time) any {
	if at.IsZero() {
		return nil
	}
	return at.UnixMilli()
}

func nameOf[T comparable](names map[string]T, wanted T) string {
	for name, value := range names {
		if value == wanted {
			return name
		}
	}
	return ""
}

// state is the checkpoint that is to be saved.
func (a arguments) state() []byte {
	if a.State != nil {
		return a.State.bytes()
	}
	pattern := make([]byte, a.Size)
	for at := range pattern {
		pattern[at] = byte(at * 31 % 251)
	}
	return pattern
}

// payload is a text, or an object with text or base64, and headers, a type and tags.
type payload struct {
	Text    string            `json:"text"`
	Base64  []byte            `json:"base64"`
	Headers map[string]string `json:"headers"`
	Type    string            `json:"type"`
	Tags    []string          `json:"tags"`
	DelayMs int64             `json:"delay_ms"`
}

func (p *payload) UnmarshalJSON(data []byte) error {
	if len(data) > 0 && data[0] == '"' {
		return json.Unmarshal(data, &p.Text)
	}
	type plain payload
	return json.Unmarshal(data, (*plain)(p))
}

func (p payload) bytes() []byte {
	if p.Base64 != nil {
		return p.Base64
	}
	return []byte(p.Text)
}

// text puts bytes into an object: as text if they are UTF-8.
func text(into object, content []byte) {
	if utf8.Valid(content) {
		into["text"] = string(content)
	} else {
		into["base64"] = content
	}
}

var tombstones = map[synod.Tombstone]any{synod.TombstoneDelete: "delete", synod.TombstoneErase: "erase", synod.TombstoneIdle: "idle"}

func entryJSON(entry synod.Entry) object {
	fields := object{"index": entry.Index, "redacted": entry.Redacted, "tombstone": tombstones[entry.Tombstone]}
	fields["due_ms"] = timeJSON(entry.DueTime)
	text(fields, entry.Payload)
	if len(entry.Headers) > 0 {
		fields["headers"] = entry.Headers
	}
	if entry.Type != "" {
		fields["type"] = entry.Type
	}
	if len(entry.Tags) > 0 {
		fields["tags"] = entry.Tags
	}
	if tag := entry.TagOf("order"); tag != "" {
		fields["order_tag"], fields["order_id"] = tag, entry.IDOf("order")
	}
	if entry.Grant != "" {
		fields["grant"] = entry.Grant
	}
	if !entry.Time.IsZero() {
		fields["time"] = entry.Time.UTC().Format(time.RFC3339Nano)
	}
	return fields
}

type consistency struct{ synod.Consistency }

func (c *consistency) of() synod.Consistency {
	if c == nil {
		return synod.Linearizable
	}
	return c.Consistency
}

func (c *consistency) UnmarshalJSON(data []byte) error {
	switch string(data) {
	case `"linearizable"`, "null":
		return nil
	case `"sequential"`:
		c.Consistency = synod.Sequential
		return nil
	}
	var bound struct {
		Ms *int64 `json:"stale_bounded_ms"`
	}
	if err := json.Unmarshal(data, &bound); err != nil || bound.Ms == nil {
		return usage("no consistency: %s", data)
	}
	c.Consistency = synod.StaleBounded(milliseconds(*bound.Ms))
	return nil
}

type start struct{ synod.Start }

func (s *start) UnmarshalJSON(data []byte) error {
	var given struct {
		Index    *uint64    `json:"index"`
		Consumer *string    `json:"consumer"`
		Time     *time.Time `json:"time"`
	}
	if index, err := strconv.ParseUint(string(data), 10, 64); err == nil {
		s.Start = synod.FromIndex(index)
		return nil
	}
	switch string(data) {
	case `"first"`:
		s.Start = synod.FromFirst()
		return nil
	case `"now"`:
		s.Start = synod.FromNow()
		return nil
	}
	if err := json.Unmarshal(data, &given); err != nil {
		return err
	}
	switch {
	case given.Index != nil:
		s.Start = synod.FromIndex(*given.Index)
	case given.Consumer != nil:
		s.Start = synod.FromConsumer(*given.Consumer)
	case given.Time != nil:
		s.Start = synod.FromTime(*given.Time)
	default:
		return usage("no start: %s", data)
	}
	return nil
}

type end struct{ synod.SubscribeOption }

func (e *end) UnmarshalJSON(data []byte) error {
	if string(data) == `"tail"` {
		e.SubscribeOption = synod.UntilTail()
		return nil
	}
	var given struct {
		Index *uint64 `json:"index"`
	}
	if err := json.Unmarshal(data, &given); err != nil || given.Index == nil {
		return usage("no end: %s", data)
	}
	e.SubscribeOption = synod.UntilIndex(*given.Index)
	return nil
}

func (a arguments) subscription() (synod.Start, []synod.SubscribeOption) {
	from := synod.FromFirst()
	if a.Start != nil {
		from = a.Start.Start
	}
	options := []synod.SubscribeOption{a.mode()}
	if a.End != nil {
		options = append(options, a.End.SubscribeOption)
	}
	if a.Query != nil {
		options = append(options, a.Query.Query)
	}
	return from, options
}

// stream is the tag of a stream, or the number of an open subscription.
type stream struct {
	tag    string
	number uint64
}

func (s *stream) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		return json.Unmarshal(data, &s.tag)
	}
	return json.Unmarshal(data, &s.number)
}

type query struct{ synod.Query }

func (q *query) UnmarshalJSON(data []byte) error {
	if string(data) == `"all"` {
		q.Query = synod.AllEntries()
		return nil
	}
	var items []synod.QueryItem
	err := json.Unmarshal(data, &items)
	q.Query = synod.Match(items...)
	return err
}

func (q *query) of() synod.Query {
	if q == nil {
		return synod.Query{}
	}
	return q.Query
}

type condition struct{ synod.Condition }

func (c *condition) UnmarshalJSON(data []byte) error {
	var given struct {
		FailIf       *query  `json:"fail_if"`
		After        *uint64 `json:"after"`
		RetainedOnly bool    `json:"retained_only"`
		Exact        bool    `json:"exact"`
	}
	if err := json.Unmarshal(data, &given); err != nil || given.After == nil {
		return usage("no condition: %s", data)
	}
	c.Condition = synod.Condition{FailIf: given.FailIf.of(), After: *given.After, RetainedOnly: given.RetainedOnly, Exact: given.Exact}
	return nil
}

// version is an expected version, which cannot be null.
type version struct{ synod.AppendOption }

func (v *version) UnmarshalJSON(data []byte) error {
	index, err := strconv.ParseUint(string(data), 10, 64)
	v.AppendOption = synod.WithExpectedVersion(index)
	return err
}
