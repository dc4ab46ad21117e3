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
	request := &synodpb.AppendRequest{Fence: a.fence, Table: a.table, StateToken: a.stateToken}
	if a.key != nil {
		request.Identity = &synodpb.AppendRequest_Key{Key: &synodpb.IdempotencyKey{Key: []byte(*a.key), MintedAt: a.mintedAt}}
	} else if a.mintedAt != nil {
		return nil, invalid("WithMintedAt needs WithKey")
	}
	if err := a.applyStream(); err != nil {
		return nil, err
	}
	condition, conditionErr := a.encodeCondition()
	ack, ackErr := a.encodeAck()
	lock, lockErr := a.encodeLock()
	cancel, cancelErr := a.encodeCancel()
	if err := cmp.Or(conditionErr, ackErr, lockErr, cancelErr); err != nil {
		return nil, err
	}
	request.Condition, request.Ack, request.Lock, request.Cancel = condition, ack, lock, cancel
	headers, tags := 0, 0
	if err := a.listConditions(request); err != nil {
		return nil, err
	}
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
			"are %d entries, %d headers, %d tags and 1 MiB: split it",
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

func (a *appendOptions) encodeCondition() (*synodpb.Condition, *Error) {
	switch len(a.conditions) {
	case 0:
		return nil, nil
	case 1:
		return a.conditions[0].encode()
	}
	return nil, invalid("an append takes one WithCondition or WithExpectedVersion: pass the others to WithConditions")
}

func (c Condition) encode() (*synodpb.Condition, *Error) {
	query, err := c.FailIf.encode("FailIf of the condition")
	return &synodpb.Condition{FailIf: query, After: c.After, RetainedOnly: c.RetainedOnly, Exact: c.Exact}, err
}

// listConditions puts all conditions in the request's list, if there are further ones.
func (a *appendOptions) listConditions(request *synodpb.AppendRequest) *Error {
	if len(a.further) == 0 {
		return nil
	}
	for _, condition := range slices.Concat(a.conditions, a.further) {
		encoded, err := condition.encode()
		if err != nil {
			return err
		}
		request.Conditions = append(request.Conditions, encoded)
	}
	request.Condition = nil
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
