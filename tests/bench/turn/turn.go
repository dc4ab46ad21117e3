// Package turn defines what the harness asks of a pod, and what the pod answers. Each message is one line of JSON.
package turn

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Work is the operation that a pod repeats.
type Work string

const (
	// Leads fails unless the pod's own server is the leader.
	Leads Work = "leads"
	// Fill appends a batch of the initial entries.
	Fill Work = "fill"
	// FinishFill does what an administrator does after a bulk load.
	FinishFill Work = "finish-fill"
	// LoadInOrder loads the stream that has the operation's number, which warms the caches.
	LoadInOrder Work = "load-in-order"
	// Load reads a random stream, and sees every acknowledged append.
	Load Work = "load"
	// Append adds an entry to a random stream, without a condition.
	Append Work = "append"
	// Command loads a random stream, and appends to it if its version has not changed.
	Command Work = "command"
	// Propose changes a replicated key-value store, and waits until the local replica has applied the change.
	Propose Work = "propose"
)

const (
	// FillBatch is the number of entries in one operation of Fill. It is below the limit of a transaction in etcd.
	FillBatch = 100
	// PayloadBytes is the size of every entry's payload.
	PayloadBytes = 100
)

// Request describes a closed loop: each caller has one operation in flight.
type Request struct {
	Work    Work
	Callers int
	// Clients is the number of SDK clients or connections that the callers share.
	Clients int
	// The loop ends after Count operations, or after Duration if Count is 0.
	Count    int
	Duration time.Duration
	Streams  int
}

// Result is the outcome of a request at one pod.
type Result struct {
	// Error is set if an operation has failed, which ends the loop.
	Error   string `json:",omitempty"`
	Elapsed time.Duration
	// Latencies has one value in microseconds for each operation.
	Latencies *hdrhistogram.Snapshot
	// LoadedEntries is the total length of the streams that the operations have read.
	LoadedEntries int64
}

// NewHistogram returns an empty histogram of latencies, with a precision of one percent.
func NewHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, time.Hour.Microseconds(), 2)
}
