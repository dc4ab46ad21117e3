package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"synod.dev/sdk/go/synod"
)

// ErrLost: the lock has another holder. What was to be written is not in the log.
var ErrLost = errors.New("the lock is lost")

// Record is what holders write. The newest one in the log says who has the lock.
type Record struct {
	// Holder is empty if the lock was given back.
	Holder string `json:"holder"`
	// Token is the index of the record that took the lock: each holder has a higher one than those before.
	Token uint64 `json:"token"`
	// Text is empty if the record only takes, keeps or gives back the lock.
	Text string `json:"text,omitempty"`
}

// Lock is held by this process, as far as it knows. The log knows better: it rejects what is written by a holder that has
// not read everything before it.
type Lock struct {
	// Holder is this process's name, Token its fencing token. Other systems can reject a lower one than they have seen.
	Holder string
	Token  uint64
	// LogID names the log of the token. Tokens of different logs, as before and after a restore, cannot be compared.
	LogID string

	client *synod.Client
	// read is the last index of the log that this holder knows.
	read uint64
	// own is the index of the newest record that it knows. If the log has a newer one, another holder wrote it.
	own uint64
}

// Take waits until the lock is free, or until its holder has written nothing for so long, and takes it.
func Take(ctx context.Context, client *synod.Client, holder string, silence time.Duration) (*Lock, error) {
	logID, err := client.LogID(ctx)
	if err != nil {
		return nil, err
	}
	var last uint64
	var since time.Time
	for {
		tail, at, newest, err := find(ctx, client)
		if err != nil {
			return nil, err
		}
		if at != last {
			last, since = at, time.Now()
		}
		if newest.Holder != "" && time.Since(since) < silence {
			awaitEntry(ctx, client, tail+1, since.Add(silence))
			continue
		}
		lock := &Lock{Holder: holder, LogID: logID, client: client, read: tail, own: at}
		lock.Token, err = lock.Write(ctx, "")
		if !errors.Is(err, ErrLost) {
			return lock, err
		}
	}
}

// awaitEntry returns when the log has an entry at the index, or at the deadline. The next read reports any other error.
func awaitEntry(ctx context.Context, client *synod.Client, index uint64, deadline time.Time) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	subscription, err := client.Subscribe(ctx, synod.FromIndex(index))
	if err != nil {
		<-ctx.Done()
		return
	}
	defer subscription.Close()
	_, _ = subscription.Next(ctx)
}

// Write appends a text if the lock is still held, and returns its index. An empty text only keeps the lock.
func (l *Lock) Write(ctx context.Context, text string) (uint64, error) {
	return l.write(ctx, Record{Holder: l.Holder, Token: l.Token, Text: text})
}

// Release gives the lock back, so that the next holder need not wait.
func (l *Lock) Release(ctx context.Context) error {
	_, err := l.write(ctx, Record{Token: l.Token})
	return err
}

func (l *Lock) write(ctx context.Context, record Record) (uint64, error) {
	for {
		if l.Token == 0 {
			record.Token = l.read + 1 // The log appends it there, or not at all.
		}
		payload, err := json.Marshal(record)
		if err != nil {
			return 0, err
		}
		appended, err := l.client.Append(ctx, payload, synod.WithCondition(synod.LastIndexIs(l.read)))
		if err == nil {
			l.read, l.own = appended.LastIndex, appended.LastIndex
			return appended.LastIndex, nil
		}
		if !errors.Is(err, synod.ErrConditionFailed) {
			return 0, err
		}
		// The log rejected it: there are entries that this holder has not read. They may have nothing to do with the lock.
		tail, at, newest, err := find(ctx, l.client)
		if err != nil {
			return 0, err
		}
		if at != l.own {
			return 0, fmt.Errorf("%w: %q took it, with token %d", ErrLost, newest.Holder, newest.Token)
		}
		l.read = tail
	}
}

// find returns the log's last index, and the newest record with its index.
func find(ctx context.Context, client *synod.Client) (tail, at uint64, newest Record, err error) {
	tail, err = client.Tail(ctx, synod.Linearizable)
	if err != nil || tail == 0 {
		return tail, 0, Record{}, err
	}
	for entry, err := range client.Read(ctx, synod.FromIndex(tail), synod.Reverse()) {
		if err != nil {
			return 0, 0, Record{}, err
		}
		var record Record
		if json.Unmarshal(entry.Payload, &record) == nil && record.Token > 0 {
			return tail, entry.Index, record, nil
		}
	}
	return tail, 0, Record{}, nil
}
