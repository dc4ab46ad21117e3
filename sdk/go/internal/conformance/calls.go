package main

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"iter"
	"strings"
	"time"
	"unicode/utf8"

	"synod.dev/sdk/go/synod"
)

// table has what each call does. A function of it makes the call in its place in the order; what it returns waits for the
// result.
func (a *adapter) table() map[string]func(call) later {
	return map[string]func(call) later{
		"append":                a.appendEntries,
		"project":               unordered(project),
		"decide":                unordered(a.decide),
		"delete":                unordered(deleteStream),
		"streams":               unordered(streams),
		"types":                 unordered(types),
		"load":                  unordered(load),
		"read":                  unordered(read),
		"subscribe":             unordered(subscribe),
		"subscribe_open":        unordered(a.subscribeOpen),
		"subscribe_take":        unordered(a.subscribeTake),
		"subscribe_through":     unordered(a.subscribeThrough),
		"subscribe_close":       unordered(a.subscribeClose),
		"client_open":           unordered(a.clientOpen),
		"client_close":          unordered(func(c call) (any, error) { return object{}, c.client.Close() }),
		"log_id":                unordered(logID),
		"on_connection":         unordered(a.onConnection),
		"tail":                  unordered(tail),
		"bounds":                unordered(bounds),
		"status":                unordered(status),
		"role":                  unordered(role),
		"events":                unordered(a.connectionEvents),
		"consumer_register":     unordered(consumerRegister),
		"consumer_advance":      unordered(consumerAdvance),
		"consumer_seek":         unordered(consumerSeek),
		"consumer_delete":       unordered(consumerDelete),
		"consumer_get":          unordered(consumerGet),
		"consumers":             unordered(consumers),
		"queue_create":          unordered(queueCreate),
		"queue_update":          unordered(func(c call) (any, error) { return object{}, c.queue().Update(c.ctx, c.queueConfig(), c.position()...) }),
		"queue_pause":           unordered(func(c call) (any, error) { return object{}, c.queue().Pause(c.ctx) }),
		"queue_resume":          unordered(func(c call) (any, error) { return object{}, c.queue().Resume(c.ctx) }),
		"queue_jobs":            unordered(queueJobs),
		"queue_job":             unordered(queueJob),
		"queue_outcome":         unordered(queueOutcome),
		"queue_skip_expired":    unordered(func(c call) (any, error) { return object{}, c.queue().SkipExpired(c.ctx) }),
		"queue_cancel":          unordered(queueCancel),
		"queue_retry":           unordered(queueRetry),
		"queue_claim":           unordered(a.queueClaim),
		"queue_settle":          unordered(queueSettle),
		"queue_get":             unordered(queueGet),
		"queues":                unordered(queues),
		"queue_delete":          unordered(func(c call) (any, error) { return object{}, c.queue().Delete(c.ctx) }),
		"queue_retry_all_dead":  unordered(queueRetryAllDead),
		"queue_cancel_all_dead": unordered(queueCancelAllDead),
		"worker_start":          unordered(func(c call) (any, error) { a.startWorker(c); return object{}, nil }),
		"worker_run":            unordered(func(c call) (any, error) { return a.startWorker(c).wait() }),
		"worker_state":          unordered(func(call) (any, error) { return a.worker.Load().state(), nil }),
		"worker_stop":           unordered(func(call) (any, error) { a.worker.Load().stop(); return a.worker.Load().wait() }),
		"checkpoint_save":       unordered(checkpointSave),
		"checkpoint_fetch":      unordered(checkpointFetch),
		"checkpoint_delete":     unordered(func(c call) (any, error) { return object{}, c.client.DeleteCheckpoints(c.ctx, c.Name) }),
		"checkpoints":           unordered(checkpoints),
		"machine_start":         unordered(a.machineStart),
		"machine_propose":       a.machinePropose,
		"machine_query":         unordered(a.machineQuery),
		"machine_status":        unordered(a.machineStatus),
		"machine_stop":          unordered(a.machineStop),
	}
}

func unordered(handle func(call) (any, error)) func(call) later {
	return func(c call) later { return func() (any, error) { return handle(c) } }
}

func (a arguments) newEntries() []synod.NewEntry {
	entries := make([]synod.NewEntry, len(a.Entries))
	for at, entry := range a.Entries {
		entries[at] = synod.NewEntry{Payload: entry.bytes(), Headers: entry.Headers, Type: entry.Type, Tags: entry.Tags}
		entries[at].Delay = milliseconds(entry.DelayMs)
	}
	return entries
}

// source is what a client and a stream have in common.
type source interface {
	Submit(context.Context, []synod.NewEntry, ...synod.AppendOption) *synod.Pending
	Read(context.Context, ...synod.ReadOption) iter.Seq2[synod.Entry, error]
	Subscribe(context.Context, synod.Start, ...synod.SubscribeOption) (*synod.Subscription, error)
}

func (c call) source() source {
	if c.Stream != nil {
		return c.client.Stream(c.Stream.tag)
	}
	return c.client
}

func (a *adapter) appendOptions(c call) []synod.AppendOption {
	options := a.guards(c)
	if c.Key != nil {
		options = append(options, synod.WithKey(*c.Key))
	}
	if c.MintedAt != nil {
		options = append(options, synod.WithMintedAt(*c.MintedAt))
	}
	if c.LastIndexIs != nil {
		options = append(options, synod.WithCondition(synod.LastIndexIs(*c.LastIndexIs)))
	}
	if c.Fence != nil {
		options = append(options, synod.WithFence(*c.Fence))
	}
	if c.Condition != nil {
		options = append(options, synod.WithCondition(c.Condition.Condition))
	}
	if c.DelayMs != nil {
		options = append(options, synod.WithDelay(milliseconds(*c.DelayMs)))
	}
	if c.DueMs != nil {
		options = append(options, synod.WithDueTime(time.UnixMilli(*c.DueMs)))
	}
	if c.Cancel != nil {
		options = append(options, synod.WithCancel(c.Cancel.Queue, c.Cancel.Indexes...))
	}
	if c.Lease != nil {
		options = append(options, synod.WithLease(a.claimedJobs(c.Lease)...))
	}
	if c.Ack != nil {
		options = append(options, synod.WithAck(a.claimedJobs(c.Ack)...))
	}
	return options
}

func (a *adapter) appendEntries(c call) later {
	entries, options := c.newEntries(), a.appendOptions(c)
	pending := c.source().Submit(c.ctx, entries, options...)
	for _, entry := range entries {
		clear(entry.Payload)
		clear(entry.Headers)
		clear(entry.Tags)
	}
	clear(entries)
	return func() (any, error) {
		done, err := pending.Wait()
		return object{"first_index": done.FirstIndex, "count": done.LastIndex - done.FirstIndex + 1, "duplicate": done.Duplicate}, err
	}
}

func read(c call) (any, error) {
	options := []synod.ReadOption{c.Consistency.of(), c.mode()}
	if c.From != nil && (*c.From > 0 || !c.Reverse) {
		options = append(options, synod.FromIndex(*c.From))
	}
	if c.Limit != nil {
		options = append(options, synod.Limit(*c.Limit))
	}
	if c.Reverse {
		options = append(options, synod.Reverse())
	}
	if c.Query != nil {
		options = append(options, c.Query.Query)
	}
	return collect(c.source().Read(c.ctx, options...), nil)
}

func deleteStream(c call) (any, error) {
	var options []synod.AppendOption
	if c.Expected.AppendOption != nil {
		options = append(options, c.Expected.AppendOption)
	}
	remove := c.client.Stream(c.Stream.tag).Delete
	if c.Erase {
		remove = c.client.Stream(c.Stream.tag).Erase
	}
	done, err := remove(c.ctx, options...)
	return object{"index": done.FirstIndex}, err
}

func streams(c call) (any, error) {
	options := synod.ListOptions{Category: c.Category, After: c.AfterName, Consistency: c.Consistency.of()}
	if c.Limit != nil {
		options.Limit = *c.Limit
	}
	all, err := c.client.Streams(c.ctx, options)
	format := func(info synod.StreamInfo) object { return object{"name": info.Name, "version": info.Version} }
	return object{"streams": listJSON(all, format)}, err
}

func types(c call) (any, error) {
	all, err := c.client.Types(c.ctx, c.Consistency.of())
	return object{"types": append([]string{}, all...)}, err
}

func load(c call) (any, error) {
	options := []synod.ReadOption{c.Consistency.of()}
	if c.Start != nil {
		options = append(options, c.Start.Start)
	}
	if c.Stream != nil {
		entries, version, err := c.client.Stream(c.Stream.tag).Load(c.ctx, options...)
		return object{"entries": listJSON(entries, entryJSON), "version": version}, err
	}
	entries, through, err := c.client.Load(c.ctx, c.Query.of(), options...)
	return object{"entries": listJSON(entries, entryJSON), "through": through}, err
}

func listJSON[T any](items []T, format func(T) object) []object {
	list := []object{}
	for _, item := range items {
		list = append(list, format(item))
	}
	return list
}

// collect returns all entries, or `take` of them.
func collect(entries iter.Seq2[synod.Entry, error], take *int) (object, error) {
	list := []object{}
	if take != nil && *take == 0 {
		return object{"entries": list}, nil
	}
	for entry, err := range entries {
		if err != nil {
			return object{}, err
		}
		if list = append(list, entryJSON(entry)); take != nil && len(list) == *take {
			break
		}
	}
	return object{"entries": list}, nil
}

func subscribe(c call) (any, error) {
	start, options := c.subscription()
	subscription, err := c.source().Subscribe(c.ctx, start, options...)
	if err != nil {
		return nil, err
	}
	defer subscription.Close()
	return collect(subscription.All(c.ctx), c.Take)
}

func (a *adapter) subscribeOpen(c call) (any, error) {
	start, options := c.subscription()
	if c.RequireLeader {
		options = append(options, synod.RequireLeader())
	}
	subscription, err := c.source().Subscribe(c.ctx, start, options...)
	if err != nil {
		return nil, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	number := uint64(len(a.streams)) + 1
	a.streams[number] = subscription
	return object{"stream": number}, nil
}

func (a *adapter) subscribeTake(c call) (any, error) {
	a.mu.Lock()
	subscription := a.streams[c.Stream.number]
	a.mu.Unlock()
	taken, err := collect(subscription.All(c.ctx), &c.Count)
	taken["caught_up"], taken["through"] = subscription.CaughtUp(), subscription.Through()
	return taken, err
}

func (a *adapter) subscribeThrough(c call) (any, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	subscription := a.streams[c.Stream.number]
	return object{"through": subscription.Through(), "stale": subscription.Stale()}, nil
}

func (a *adapter) subscribeClose(c call) (any, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var err error
	for number, subscription := range a.streams {
		if c.Stream == nil || c.Stream.number == number {
			err = errors.Join(err, subscription.Close())
		}
	}
	return object{}, err
}

func (a *adapter) clientOpen(c call) (any, error) {
	var options []synod.Option
	if c.LogID != nil {
		options = append(options, synod.WithLogID(*c.LogID))
	}
	if c.Socket != nil {
		options = append(options, synod.WithSocket(*c.Socket))
	}
	if c.TimeoutMs != nil {
		options = append(options, synod.WithTimeout(milliseconds(*c.TimeoutMs)))
	}
	client, err := synod.NewClient(options...)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.clients[c.Name] = client
	return object{}, err
}

func logID(c call) (any, error) {
	id, err := c.client.LogID(c.ctx)
	return object{"log_id": id}, err
}

func (a *adapter) onConnection(c call) (any, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.onLost = c.newEntries()
	return object{}, nil
}

func (a *adapter) listen(event synod.ConnectionEvent) {
	var entries []synod.NewEntry
	a.mu.Lock()
	client := a.clients[""]
	a.events = append(a.events, event.State)
	if event.State == synod.Lost {
		entries, a.onLost = a.onLost, nil
	}
	a.mu.Unlock()
	if entries != nil {
		// The case looks for the entries in the log.
		_, _ = client.AppendMany(context.Background(), entries)
	}
}

func tail(c call) (any, error) {
	index, err := c.client.Tail(c.ctx, c.Consistency.of())
	return object{"index": index}, err
}

func bounds(c call) (any, error) {
	bounds, err := c.client.Bounds(c.ctx, c.Consistency.of())
	return object{"first_index": bounds.FirstIndex, "last_index": bounds.LastIndex}, err
}

func status(c call) (any, error) {
	status, err := c.client.Status(c.ctx)
	return object{"state": strings.ToLower(status.State), "role": strings.ToLower(status.Role), "member": status.Name, "log_id": status.LogID}, err
}

func role(c call) (any, error) {
	for role, err := range c.client.WatchRole(c.ctx) {
		return object{"leads": role.Leads, "fencing_epoch": role.FencingEpoch}, err
	}
	return nil, errors.New("the watch ended without a role")
}

func (a *adapter) connectionEvents(call) (any, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return append([]synod.ConnectionState{}, a.events...), nil
}

func consumerRegister(c call) (any, error) {
	var options []synod.RegisterOption
	if c.Index != nil {
		options = append(options, synod.AtIndex(*c.Index))
	}
	if c.ExpiryMs != nil {
		options = append(options, synod.WithExpiry(milliseconds(*c.ExpiryMs)))
	}
	done, err := c.client.Consumer(c.Name).Register(c.ctx, options...)
	return object{"index": done.Index, "created": done.Created}, err
}

func consumerAdvance(c call) (any, error) {
	index, err := c.client.Consumer(c.Name).Advance(c.ctx, c.index())
	return object{"index": index}, err
}

func consumerSeek(c call) (any, error) {
	index, err := c.client.Consumer(c.Name).Seek(c.ctx, c.index())
	return object{"index": index}, err
}

func consumerDelete(c call) (any, error) {
	return object{}, c.client.Consumer(c.Name).Delete(c.ctx)
}

func consumer(info synod.ConsumerInfo) object {
	fields := object{"name": info.Name, "index": info.Index, "lag": info.Lag}
	if info.Expiry > 0 {
		fields["expiry_ms"] = info.Expiry.Milliseconds()
	}
	return fields
}

func consumerGet(c call) (any, error) {
	info, err := c.client.Consumer(c.Name).Get(c.ctx, c.Consistency.of())
	return consumer(info), err
}

func consumers(c call) (any, error) {
	all, err := c.client.Consumers(c.ctx, c.Consistency.of())
	return object{"consumers": listJSON(all, consumer)}, err
}

func checkpoint(saved synod.Checkpoint) object {
	return object{"index": saved.Index, "size": saved.Length, "sha256": hex.EncodeToString(saved.Digest[:])}
}

func checkpointSave(c call) (any, error) {
	saved, err := c.client.SaveCheckpoint(c.ctx, c.Name, c.index(), bytes.NewReader(c.state()))
	return checkpoint(saved), err
}

func checkpointFetch(c call) (any, error) {
	var state *synod.State
	var err error
	if c.Index == nil {
		state, err = c.client.NewestCheckpoint(c.ctx, c.Name, synod.Linearizable)
		if errors.Is(err, synod.ErrNotFound) {
			return object{}, nil
		}
	} else {
		state, err = c.client.FetchCheckpoint(c.ctx, c.Name, *c.Index, synod.Linearizable)
	}
	if err != nil {
		return nil, err
	}
	defer state.Close()
	content, err := io.ReadAll(state)
	fetched := checkpoint(state.Checkpoint)
	if len(content) <= 1_024 {
		fetched["state"] = string(content)
		if !utf8.Valid(content) {
			fetched["state"] = object{"base64": content}
		}
	}
	return fetched, err
}

func checkpoints(c call) (any, error) {
	all, err := c.client.Checkpoints(c.ctx, c.Name, c.Consistency.of())
	list := []object{}
	for _, listed := range all {
		fields := checkpoint(listed.Checkpoint)
		fields["valid_through"] = listed.ValidThrough
		list = append(list, fields)
	}
	return object{"checkpoints": list}, err
}
