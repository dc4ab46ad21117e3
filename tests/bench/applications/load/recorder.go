package main

import (
	"math"
	"sync/atomic"
	"time"
)

const (
	// tick is the interval in which responses are counted. It is short enough to tell a seal from the time around it.
	tick = 100 * time.Millisecond
	// bucketGrowth is the ratio of a bucket's bounds, and so the precision of a latency.
	bucketGrowth = 1.01
	// buckets reach from a microsecond to several minutes.
	buckets = 2_000
)

// histogram counts latencies.
type histogram [buckets]atomic.Uint32

func (h *histogram) add(latency time.Duration) {
	microseconds := max(latency.Seconds()*1e6, 1)
	h[min(int(math.Log(microseconds)/math.Log(bucketGrowth)), buckets-1)].Add(1)
}

func (h *histogram) count() (sum int) {
	for bucket := range h {
		sum += int(h[bucket].Load())
	}
	return sum
}

// quantile returns a latency in milliseconds, or 0 if there is none.
func (h *histogram) quantile(part float64) float64 {
	below := int(float64(h.count()) * part)
	for bucket := range h {
		if below -= int(h[bucket].Load()); below < 0 {
			return math.Pow(bucketGrowth, float64(bucket)+0.5) / 1e3
		}
	}
	return 0
}

// recorder counts the responses of the measured time. It allocates nothing meanwhile: a growing heap would make garbage
// collections rarer, and the end of a long turn faster than its start.
type recorder struct {
	begin    time.Time
	duration time.Duration
	whole    histogram
	seconds  []histogram
	ticks    []atomic.Uint32
}

func newRecorder(begin time.Time, duration time.Duration) *recorder {
	return &recorder{
		begin:    begin,
		duration: duration,
		seconds:  make([]histogram, (duration+time.Second-1)/time.Second),
		ticks:    make([]atomic.Uint32, (duration+tick-1)/tick),
	}
}

func (r *recorder) add(sent, received time.Time) {
	at := received.Sub(r.begin)
	if at < 0 || at >= r.duration {
		return
	}
	r.whole.add(received.Sub(sent))
	r.seconds[at/time.Second].add(received.Sub(sent))
	r.ticks[at/tick].Add(1)
}

// result has the rate and the latencies, with batch operations for each response.
func (r *recorder) result(batch int) result {
	measured := result{Rate: float64(r.whole.count()*batch) / r.duration.Seconds()}
	if measured.Rate == 0 {
		// A stall: the requests in flight took at least this long.
		r.whole.add(r.duration)
	}
	measured.P50, measured.P99 = r.whole.quantile(0.5), r.whole.quantile(0.99)
	measured.Timeline = &timeline{Begin: float64(r.begin.UnixMicro()) / 1e6}
	for at := range r.ticks {
		measured.Timeline.Operations = append(measured.Timeline.Operations, int(r.ticks[at].Load())*batch)
	}
	for at := range r.seconds {
		measured.Timeline.P99 = append(measured.Timeline.P99, r.seconds[at].quantile(0.99))
	}
	return measured
}

// timeline is the course of a closed loop.
type timeline struct {
	// Begin is the start of the measured time, in seconds since 1970.
	Begin float64 `json:"begin"`
	// Operations has a count for each tick.
	Operations []int `json:"operations"`
	// P99 has a latency in milliseconds for each second; 0 if no response arrived in it.
	P99 []float64 `json:"p99_ms"`
}
