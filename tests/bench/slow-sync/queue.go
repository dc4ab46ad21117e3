package main

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// queueLength is far more than a server has in flight during one delay.
const queueLength = 256

// forward passes each item from receive to send, in order and span later, until one of them fails. The delays of
// several items overlap, so they add latency and do not limit throughput.
func forward[T any](span time.Duration, receive func() (T, error), send func(T) error) error {
	// The timers of Go's runtime round up to a millisecond.
	descriptor, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return err
	}
	timer := os.NewFile(uintptr(descriptor), "timer")
	defer timer.Close()
	type arrival struct {
		item T
		at   time.Time
	}
	queue, done := make(chan arrival, queueLength), make(chan struct{})
	defer close(done)
	go func() {
		defer close(queue)
		for item, err := receive(); err == nil; item, err = receive() {
			select {
			case queue <- arrival{item, time.Now()}:
			case <-done:
				return
			}
		}
	}()
	var expirations [8]byte
	for next := range queue {
		if left := span - time.Since(next.at); left > 0 {
			if err = unix.TimerfdSettime(descriptor, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(left))}, nil); err == nil {
				_, err = timer.Read(expirations[:])
			}
		}
		if err := errors.Join(err, send(next.item)); err != nil {
			return err
		}
	}
	return nil
}
