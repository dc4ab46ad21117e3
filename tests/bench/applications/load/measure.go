package main

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	template    = `{"id":"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx","amount":#####,"currency":"EUR","customer":"c-#######"}`
	payloadSize = len(template)
	eventType   = "deposited"
	fillClients = 8
	fillBatch   = 500
	// rememberedStreams is the working set of the workload "decide".
	rememberedStreams = 1_000
)

var (
	errUnknownWork = errors.New("this system does not have that workload")
	errConflict    = errors.New("the stream has another version")
)

// result is what this program prints.
type result struct {
	// Rate is in operations a second: commands, loads, or entries.
	Rate float64 `json:"per_second"`
	// The latency of a request in milliseconds.
	P50 float64 `json:"p50_ms"`
	P99 float64 `json:"p99_ms"`
	// Operations includes those of the warm-up.
	Operations int `json:"operations"`
	// StreamLength is the mean number of entries that a load returned.
	StreamLength float64 `json:"stream_length,omitempty"`
	// Only a closed loop has a timeline.
	Timeline *timeline `json:"timeline,omitempty"`
}

// payloads are copies of the template with a random UUID and random digits. They repeat after 16 MB, which is far more than
// any of the systems compresses at once. They also give the process the heap of a small application:
// with an empty one, the garbage collector would run after every 4 MiB.
var payloads = func() []byte {
	all := bytes.Repeat([]byte(template), 160_000)
	for at, char := range all {
		if char == '#' {
			all[at] = '1' + rand.N[byte](9)
		}
	}
	for at := strings.Index(template, "x"); at < len(all); at += payloadSize {
		copy(all[at:], newUUID())
	}
	return all
}()

// newUUID returns a random UUID of version 4.
func newUUID() string {
	var raw [16]byte
	binary.BigEndian.PutUint64(raw[:8], rand.Uint64())
	binary.BigEndian.PutUint64(raw[8:], rand.Uint64())
	raw[6], raw[8] = raw[6]&0x0f|0x40, raw[8]&0x3f|0x80
	text := hex.EncodeToString(raw[:])
	return text[:8] + "-" + text[8:12] + "-" + text[12:16] + "-" + text[16:20] + "-" + text[20:]
}

// payloadsUsed makes them follow each other: a random one would cost a cache miss.
var payloadsUsed atomic.Int64

func payload() []byte {
	return payloads[int(payloadsUsed.Add(1))*payloadSize%len(payloads):][:payloadSize:payloadSize]
}

func streamName(number int) string { return *category + ":" + strconv.Itoa(number%*streams) }

func randomStream() string { return streamName(rand.Int()) }

// forEach calls step for the numbers below count, 64 at a time.
func forEach(count int, step func(number int) error) error {
	var group errgroup.Group
	group.SetLimit(64)
	for number := range count {
		group.Go(func() error { return step(number) })
	}
	return group.Wait()
}

// closedLoop lets each client repeat a request. Any failure ends the measurement.
func closedLoop(request func(client int) error) (result, error) {
	begin := time.Now().Add(*warmUp)
	end := begin.Add(*duration)
	responses := newRecorder(begin, *duration)
	var requests atomic.Int64
	var group errgroup.Group
	for client := range *clients {
		group.Go(func() error {
			for sent := time.Now(); sent.Before(end); requests.Add(1) {
				if err := request(client); err != nil {
					return err
				}
				now := time.Now()
				responses.add(sent, now)
				sent = now
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return result{}, err
	}
	measured := responses.result(*batch)
	measured.Operations = int(requests.Load()) * *batch
	return measured, nil
}

// timed measures a task of count operations.
func timed(count int, task func() error) (result, error) {
	began := time.Now()
	err := task()
	return result{Rate: float64(count) / time.Since(began).Seconds(), Operations: count}, err
}

// fill appends all entries in batches. Entry n belongs to streamName(n), so a stream is scattered as if it had grown
// over time.
func fill(appendRange func(first, count int) error) (result, error) {
	return timed(*entries, func() error {
		var group errgroup.Group
		group.SetLimit(fillClients)
		for first := 0; first < *entries; first += fillBatch {
			group.Go(func() error { return appendRange(*skip+first, min(fillBatch, *entries-first)) })
		}
		return group.Wait()
	})
}

// consumer takes an entry of a scan, and reports whether it wants more.
type consumer func(payload []byte, isTagged bool) bool

// scan measures a reader, which passes entries to consume until that returns false.
func scan(read func(consume consumer) error) (result, error) {
	return timed(*entries, func() error {
		count, size := 0, 0
		err := read(func(payload []byte, isTagged bool) bool {
			if isTagged == *plain {
				return false
			}
			count, size = count+1, size+len(payload)
			return count < *entries
		})
		if err == nil && size != *entries*payloadSize {
			err = fmt.Errorf("read only %d entries of the expected kind, with %d bytes: run fill first", count, size)
		}
		return err
	})
}

// eventStore is what a command needs.
type eventStore interface {
	// load fetches and decodes all events of a stream.
	load(stream string) (events int, version uint64, err error)
	// appendAt appends an event, or fails with errConflict.
	appendAt(stream string, version uint64) error
}

// loadAll loads every stream once, which warms the caches.
func loadAll(store eventStore) (result, error) {
	return timed(*streams, func() error {
		return forEach(*streams, func(number int) error {
			_, _, err := store.load(streamName(number))
			return err
		})
	})
}

// commands loads random streams and, unless the workload is only that, appends to them. A command that conflicts starts
// again, and counts once. The clients are divided among the stores.
func commands(stores ...eventStore) (result, error) {
	var loads, loaded atomic.Int64
	measured, err := closedLoop(func(client int) error {
		store := stores[client%len(stores)]
		for stream := randomStream(); ; {
			events, version, err := store.load(stream)
			if err == nil && events == 0 {
				err = fmt.Errorf("%s is empty: run fill first", stream)
			}
			loads.Add(1)
			loaded.Add(int64(events))
			if err == nil && *work == "command" {
				err = store.appendAt(stream, version)
			}
			if err != errConflict {
				return err
			}
		}
	})
	measured.StreamLength = float64(loaded.Load()) / float64(loads.Load())
	return measured, err
}
