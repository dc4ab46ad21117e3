package main

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	template    = `{"id":"################","amount":#####,"currency":"EUR","customer":"c-#######","reference":"#####"}`
	payloadSize = len(template)
	eventType   = "deposited"
	fillClients = 8
	fillBatch   = 500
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
}

// payloads are copies of the template with random digits. They also give the process the heap of a small application:
// with an empty one, the garbage collector would run after every 4 MiB.
var payloads = func() []byte {
	all := bytes.Repeat([]byte(template), 160_000)
	for at, char := range all {
		if char == '#' {
			all[at] = '1' + rand.N[byte](9)
		}
	}
	return all
}()

// payloadsUsed makes them follow each other: a random one would cost a cache miss.
var payloadsUsed atomic.Int64

func payload() []byte {
	return payloads[int(payloadsUsed.Add(1))*payloadSize%len(payloads):][:payloadSize:payloadSize]
}

func streamName(number int) string { return "account:" + strconv.Itoa(number%*streams) }

// closedLoop lets each client repeat a request. Any failure ends the measurement.
func closedLoop(request func(client int) error) (result, error) {
	begin := time.Now().Add(*warmUp)
	end := begin.Add(*duration)
	latencies := make([][]time.Duration, *clients)
	var requests atomic.Int64
	var group errgroup.Group
	for client := range latencies {
		group.Go(func() error {
			for sent := time.Now(); sent.Before(end); requests.Add(1) {
				if err := request(client); err != nil {
					return err
				}
				now := time.Now()
				if now.After(begin) && now.Before(end) {
					latencies[client] = append(latencies[client], now.Sub(sent))
				}
				sent = now
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return result{}, err
	}
	all := slices.Concat(latencies...)
	measured := result{Rate: float64(len(all)**batch) / duration.Seconds(), Operations: int(requests.Load()) * *batch}
	if len(all) == 0 {
		// A stall: the requests in flight took at least this long.
		all = append(all, *duration)
	}
	slices.Sort(all)
	measured.P50, measured.P99 = all[len(all)/2].Seconds()*1e3, all[len(all)*99/100].Seconds()*1e3
	return measured, nil
}

// timed measures a task that handles all entries.
func timed(task func() error) (result, error) {
	began := time.Now()
	err := task()
	return result{Rate: float64(*entries) / time.Since(began).Seconds(), Operations: *entries}, err
}

// fill appends all entries in batches. Entry n belongs to streamName(n), so a stream is scattered as if it had grown
// over time.
func fill(appendRange func(first, count int) error) (result, error) {
	return timed(func() error {
		var group errgroup.Group
		group.SetLimit(fillClients)
		for first := 0; first < *entries; first += fillBatch {
			group.Go(func() error { return appendRange(first, min(fillBatch, *entries-first)) })
		}
		return group.Wait()
	})
}

// scan measures a reader, which passes payloads to consume until that returns false.
func scan(read func(consume func([]byte) bool) error) (result, error) {
	return timed(func() error {
		count, size := 0, 0
		err := read(func(payload []byte) bool {
			count, size = count+1, size+len(payload)
			return count < *entries
		})
		if err == nil && size != *entries*payloadSize {
			err = fmt.Errorf("read only %d entries with %d bytes: run fill-log first", count, size)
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

// commands loads random streams and, unless the workload is only that, appends to them. A command that conflicts starts
// again, and counts once.
func commands(store eventStore) (result, error) {
	var loads, loaded atomic.Int64
	measured, err := closedLoop(func(int) error {
		for stream := streamName(rand.Int()); ; {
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
