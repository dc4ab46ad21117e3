package synod

import (
	"bytes"
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"synod.dev/sdk/go/synodpb"
)

// A request beyond these limits is not sent.
const (
	requestEntries = 4_096
	requestHeaders = 8_192
	requestTags    = 8_192
	requestBytes   = 3 << 20
)

// request validates and copies an append. It rejects what might end the stream that all appends share.
func (a *appendOptions) request(entries []NewEntry) (*synodpb.AppendRequest, *Error) {
	request := &synodpb.AppendRequest{Fence: a.fence, Table: a.table}
	if a.key != nil {
		request.Identity = &synodpb.AppendRequest_Key{Key: &synodpb.IdempotencyKey{Key: []byte(*a.key), MintedAt: a.mintedAt}}
	} else if a.mintedAt != nil {
		return nil, invalid("WithMintedAt needs WithKey")
	}
	if err := a.applyStream(); err != nil {
		return nil, err
	}
	conditions, conditionErr := a.encodeConditions()
	ack, ackErr := a.encodeAck()
	lock, lockErr := a.encodeLock()
	cancel, cancelErr := a.encodeCancel()
	if err := cmp.Or(conditionErr, ackErr, lockErr, cancelErr); err != nil {
		return nil, err
	}
	request.Conditions, request.Ack, request.Lock, request.Cancel = conditions, ack, lock, cancel
	headers, tags := 0, 0
	// One allocation for all entries.
	copies := make([]synodpb.NewEntry, len(entries))
	request.Entries = make([]*synodpb.NewEntry, len(entries))
	for at, entry := range entries {
		if err := a.copyEntry(&copies[at], entry); err != nil {
			return nil, err
		}
		request.Entries[at] = &copies[at]
		headers, tags = headers+len(copies[at].Headers), tags+len(copies[at].Tags)
	}
	size := proto.Size(request)
	a.size = size + itemBytes*(len(entries)+headers+tags)
	if len(entries) > requestEntries || headers > requestHeaders || tags > requestTags || size > requestBytes {
		return nil, local(ErrTooLarge, "the append has %d entries, %d headers, %d tags and about %d bytes; the limits "+
			"are %d entries, %d headers, %d tags and 1 MiB: split it into appends, which are not atomic together",
			len(entries), headers, tags, size, requestEntries, requestHeaders, requestTags).about(ResourceRequest)
	}
	return request, nil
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

func (a *appendOptions) encodeConditions() (encoded []*synodpb.Condition, _ *Error) {
	if len(a.conditions) > 1 {
		return nil, invalid("an append takes one WithCondition or WithExpectedVersion: pass the others to WithConditions")
	}
	for _, condition := range slices.Concat(a.conditions, a.further) {
		query, err := condition.FailIf.encode("FailIf of the condition")
		if err != nil {
			return nil, err
		}
		wire := &synodpb.Condition{FailIf: query, Position: a.position, RetainedOnly: condition.RetainedOnly}
		if condition.Exact {
			wire.Version = new(condition.After)
		} else {
			wire.After = condition.After
		}
		encoded = append(encoded, wire)
	}
	return encoded, nil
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

// copyDue gives own the delay or due time of entry, or else that of the options.
func (a *appendOptions) copyDue(own *synodpb.NewEntry, entry NewEntry) *Error {
	delay, due, hasDue := entry.Delay, entry.DueTime, !entry.DueTime.IsZero()
	if delay == 0 && !hasDue {
		if delay, hasDue = a.delay, a.dueTime != nil; hasDue {
			due = *a.dueTime
		}
	}
	switch {
	case hasDue && delay != 0:
		return invalid("a delay and a due time exclude each other")
	case hasDue:
		own.Due = &synodpb.NewEntry_DueTime{DueTime: timestamppb.New(due)}
	case delay != 0:
		own.Due = &synodpb.NewEntry_Delay{Delay: durationpb.New(delay)}
	}
	return validDuration("the delay", delay)
}

// copyEntry makes own a validated copy of entry, with what the options add to every entry.
func (a *appendOptions) copyEntry(own *synodpb.NewEntry, entry NewEntry) *Error {
	own.Payload, own.Type, own.Tags = bytes.Clone(entry.Payload), cmp.Or(entry.Type, a.eventType), sortedSet(entry.Tags, a.tags)
	own.Tombstone = synodpb.Tombstone(entry.Tombstone)
	if size := len(a.headers) + len(entry.Headers); size > 0 {
		own.Headers = make(map[string]string, size)
		maps.Copy(own.Headers, a.headers)
		maps.Copy(own.Headers, entry.Headers)
	}
	err := cmp.Or(validText("the type", own.Type), validTerms(nil, own.Tags), a.copyDue(own, entry))
	for name, value := range own.Headers {
		err = cmp.Or(err, validText("the name of a header", name), validText("the value of a header", value))
	}
	return err
}
