package synod

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"synod.dev/sdk/go/synodpb"
)

// A request beyond these limits is not sent.
const (
	requestEntries = 4_096
	requestHeaders = 8_192
	requestTags    = 8_192
	requestBytes   = 3 << 20
)

// encodedAppend is a validated append. It never changes, so all attempts share it.
type encodedAppend struct {
	// wire is an AppendRequest. If it has no key, each attempt adds its number in the session.
	wire []byte
	// size is what the append counts against limits in bytes.
	size int
	// guards is the number of fields of its conditions, receipts and cancellations.
	guards         int
	hasKey, hasAck bool
}

// appendEncoder writes an AppendRequest, and counts what has a limit.
type appendEncoder struct {
	fieldWriter
	headers, tags, guards int
}

// encode validates and encodes an append, which also copies it. It rejects what might end the stream that all appends share.
func (a *appendOptions) encode(entries []NewEntry) (*encodedAppend, *Error) {
	if a.key == nil && a.mintedAt != nil {
		return nil, invalid("WithMintedAt needs WithKey")
	}
	if err := a.applyStream(); err != nil {
		return nil, err
	}
	// The size is not known yet, so the append is written to a shared buffer, and then copied.
	buffer := wireBuffers.Get().(*[]byte)
	defer wireBuffers.Put(buffer)
	encoder := appendEncoder{wire: (*buffer)[:0]}
	if err := cmp.Or(encoder.conditions(a), encoder.rareFields(a)); err != nil {
		return nil, err
	}
	for at := range entries {
		if err := encoder.entry(&entries[at], a); err != nil {
			return nil, err
		}
	}
	size, headers, tags := len(encoder.wire), encoder.headers, encoder.tags
	if len(entries) > requestEntries || headers > requestHeaders || tags > requestTags || size > requestBytes {
		return nil, local(ErrTooLarge, "the append has %d entries, %d headers, %d tags and about %d bytes; the limits "+
			"are %d entries, %d headers, %d tags and 1 MiB: split it into appends, which are not atomic together",
			len(entries), headers, tags, size, requestEntries, requestHeaders, requestTags).about(ResourceRequest)
	}
	*buffer = encoder.wire
	return &encodedAppend{
		wire: bytes.Clone(encoder.wire), size: size + itemBytes*(len(entries)+headers+tags), guards: encoder.guards,
		hasKey: a.key != nil, hasAck: a.hasAck || a.hasLease,
	}, nil
}

// applyStream expresses the stream and its expected version as a tag and a condition.
func (a *appendOptions) applyStream() *Error {
	switch {
	case a.stream == nil && a.version != nil:
		return invalid("WithExpectedVersion needs a Stream: append to one, or use WithCondition")
	case a.stream == nil:
		return nil
	case *a.stream == "":
		return invalid("the tag of the stream is empty")
	case a.version != nil:
		a.conditions = append(a.conditions, Condition{FailIf: Tags(*a.stream), After: *a.version, Exact: true})
	}
	a.tags = append(a.tags, *a.stream)
	return validStream(*a.stream)
}

func (e *appendEncoder) conditions(options *appendOptions) *Error {
	if len(options.conditions) > 1 {
		return invalid("an append takes one WithCondition or WithExpectedVersion: pass the others to WithConditions")
	}
	for _, conditions := range [][]Condition{options.conditions, options.further} {
		for _, condition := range conditions {
			if err := condition.FailIf.validate("FailIf of the condition"); err != nil {
				return err
			}
			e.condition(condition, options.position)
		}
	}
	return nil
}

func (e *appendEncoder) condition(condition Condition, position string) {
	start := e.begin(appendConditionsField)
	e.failIf(condition.FailIf)
	if condition.Exact {
		e.explicitVarint(conditionVersionField, condition.After)
	} else {
		e.varint(conditionAfterField, condition.After)
	}
	e.varint(conditionRetainedOnlyField, protowire.EncodeBool(condition.RetainedOnly))
	e.text(conditionPositionField, position)
	e.end(start)
	e.guards += conditionGuards
}

func (e *appendEncoder) failIf(query Query) {
	start := e.begin(conditionFailIfField)
	// A query without items selects all entries.
	if !query.all {
		for _, item := range query.items {
			itemStart := e.begin(queryItemsField)
			e.explicitText(itemTypesField, item.Types...)
			e.explicitText(itemTagsField, item.Tags...)
			e.explicitText(itemCategoriesField, item.Categories...)
			e.end(itemStart)
			e.guards += 1 + len(item.Types) + len(item.Tags) + len(item.Categories)
		}
	}
	e.end(start)
}

// rareFields writes, with the generated code, the fields that most appends do not have.
func (e *appendEncoder) rareFields(options *appendOptions) *Error {
	ack, ackErr := options.encodeAck()
	lock, lockErr := options.encodeLock()
	cancel, cancelErr := options.encodeCancel()
	if err := cmp.Or(ackErr, lockErr, cancelErr); err != nil {
		return err
	}
	if ack == nil && lock == nil && cancel == nil && options.fence == nil && options.table == "" && options.key == nil {
		return nil
	}
	request := &synodpb.AppendRequest{Ack: ack, Lock: lock, Cancel: cancel, Fence: options.fence, Table: options.table}
	if options.key != nil {
		key := &synodpb.IdempotencyKey{Key: []byte(*options.key), MintedAt: options.mintedAt}
		request.Identity = &synodpb.AppendRequest_Key{Key: key}
	}
	wire, err := proto.MarshalOptions{}.MarshalAppend(e.wire, request)
	if err != nil {
		return invalid("the append cannot be encoded: %v", err)
	}
	e.wire = wire
	e.guards += len(ack.GetReceipts()) + len(cancel.GetIndexes())
	return nil
}

func (a *appendOptions) encodeAck() (*synodpb.Acknowledgement, *Error) {
	option, jobs := "WithAck", a.jobs
	switch {
	case !a.hasAck && !a.hasLease:
		return nil, nil
	case a.hasAck && a.hasLease:
		return nil, invalid("WithAck and WithLease exclude each other")
	case a.hasLease:
		option, jobs = "WithLease", a.leases
	}
	if len(jobs) == 0 || len(jobs) > requestJobs ||
		slices.ContainsFunc(jobs, func(job Job) bool { return job.Queue != jobs[0].Queue }) {
		return nil, invalid("%s must have 1 to %d jobs, all of one queue", option, requestJobs)
	}
	receipts, err := receiptsOf(jobs)
	ack := &synodpb.Acknowledgement{Queue: jobs[0].Queue, Receipts: receipts, KeepLeases: a.hasLease}
	return ack, cmp.Or(err, validText("the queue of a job", ack.Queue))
}

func (a *appendOptions) encodeLock() (*synodpb.LockToken, *Error) {
	switch {
	case len(a.locks) == 0:
		return nil, nil
	case len(a.locks) > 1:
		return nil, invalid("an append takes one WithLock")
	case a.locks[0] == nil:
		return nil, nilArgument("the argument of WithLock")
	}
	held := a.locks[0]
	return &synodpb.LockToken{Name: held.Name, Token: held.Token}, validText("the name of the lock", held.Name)
}

func (a *appendOptions) encodeCancel() (*synodpb.Cancellation, *Error) {
	if len(a.cancellations) == 0 {
		return nil, nil
	}
	cancel := a.cancellations[0]
	if len(a.cancellations) > 1 || len(cancel.Indexes) == 0 || len(cancel.Indexes) > requestJobs {
		return nil, invalid("an append takes one WithCancel, with 1 to %d indexes", requestJobs)
	}
	return cancel, validText("the queue of WithCancel", cancel.Queue)
}

// entry validates and writes an entry, with what the options add to every entry.
func (e *appendEncoder) entry(entry *NewEntry, options *appendOptions) *Error {
	eventType := cmp.Or(entry.Type, options.eventType)
	// Unlike sortedSet, this needs no allocation for a few tags.
	tags := append(append(make([]string, 0, 8), entry.Tags...), options.tags...)
	slices.Sort(tags)
	tags = slices.Compact(tags)
	e.tags += len(tags)

	start := e.begin(appendEntriesField)
	e.bytes(entryPayloadField, entry.Payload)
	headersErr := e.entryHeaders(entry.Headers, options.headers)
	e.text(entryTypeField, eventType)
	e.explicitText(entryTagsField, tags...)
	e.varint(entryTombstoneField, uint64(entry.Tombstone))
	dueErr := e.due(entry, options)
	e.end(start)
	return cmp.Or(validText("the type", eventType), validTerms(nil, tags), dueErr, headersErr)
}

// entryHeaders writes an entry's own headers, and those of the common ones that have another name.
func (e *appendEncoder) entryHeaders(own, common map[string]string) (err *Error) {
	for name, value := range own {
		err = cmp.Or(err, e.header(name, value))
	}
	for name, value := range common {
		if _, isReplaced := own[name]; !isReplaced {
			err = cmp.Or(err, e.header(name, value))
		}
	}
	return err
}

func (e *appendEncoder) header(name, value string) *Error {
	start := e.begin(entryHeadersField)
	e.explicitText(mapKeyField, name)
	e.explicitText(mapValueField, value)
	e.end(start)
	e.headers++
	return cmp.Or(validText("the name of a header", name), validText("the value of a header", value))
}

// due writes the delay or due time of the entry, or else that of the options.
func (e *appendEncoder) due(entry *NewEntry, options *appendOptions) *Error {
	delay, due, hasDue := entry.Delay, entry.DueTime, !entry.DueTime.IsZero()
	if delay == 0 && !hasDue {
		if delay, hasDue = options.delay, options.dueTime != nil; hasDue {
			due = *options.dueTime
		}
	}
	switch {
	case hasDue && delay != 0:
		return invalid("a delay and a due time exclude each other")
	case hasDue:
		e.time(entryDueTimeField, due.Unix(), int64(due.Nanosecond()))
	case delay != 0:
		e.time(entryDelayField, int64(delay/time.Second), int64(delay%time.Second))
	}
	return validDuration("the delay", delay)
}
