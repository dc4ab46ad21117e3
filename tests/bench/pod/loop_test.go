package main

import (
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"synod.dev/tests/bench/turn"
)

// connection fails if two callers use it at once.
type connection struct {
	isBusy atomic.Bool
}

func (*connection) leads() error { return errNotLeader }
func (*connection) isExclusive() {}

func (c *connection) append(string) error {
	if c.isBusy.Swap(true) {
		return errors.New("two callers share a connection")
	}
	time.Sleep(time.Millisecond)
	c.isBusy.Store(false)
	return nil
}

func newApplication() *application {
	return &application{connect: func() (client, error) { return &connection{}, nil }}
}

func TestCallersBorrowExclusiveClientsAndEveryOperationCounts(t *testing.T) {
	result, err := newApplication().run(turn.Request{Work: turn.Append, Callers: 8, Clients: 2, Count: 50, Streams: 1})
	if err != nil {
		t.Fatal(err)
	}
	if count := hdrhistogram.Import(result.Latencies).TotalCount(); count != 50 {
		t.Errorf("%d operations were recorded", count)
	}
}

func TestFailureEndsTheLoop(t *testing.T) {
	_, err := newApplication().run(turn.Request{Work: turn.Leads, Callers: 4, Clients: 4, Duration: time.Hour})
	if !errors.Is(err, errNotLeader) {
		t.Errorf("got %v", err)
	}
}

func TestUnsupportedWorkIsNamed(t *testing.T) {
	_, err := newApplication().run(turn.Request{Work: turn.Command, Callers: 1, Clients: 1, Count: 1})
	if err == nil || !strings.Contains(err.Error(), `"command"`) {
		t.Errorf("got %v", err)
	}
}

func TestPayloadsAreWholeObjects(t *testing.T) {
	for range 200_000 {
		if next := payload(); !json.Valid(next) {
			t.Fatalf("%s is no JSON", next)
		}
	}
}
