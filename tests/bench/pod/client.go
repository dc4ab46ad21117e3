package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"

	"synod.dev/tests/bench/turn"
)

const entryType = "deposited"

var errNotLeader = errors.New("the server is not the leader")

// client is a connection to a system. It also has those of the following interfaces that the system is measured with.
type client interface {
	// leads returns nil if the client's server is the leader.
	leads() error
}

// exclusive marks a client that serves one caller at a time. Callers borrow such clients from a pool.
type exclusive interface{ isExclusive() }

type appender interface {
	append(stream string) error
}

type loader interface {
	// fill appends the initial entries with the numbers from first on. Entry n belongs to stream n modulo streams, so each
	// stream is scattered over the log as if it had grown over time.
	fill(first, streams int) error
	load(stream string) (entries int, err error)
}

type fillFinisher interface {
	finishFill() error
}

type commander interface {
	// command repeats a load and a conditional append until no other writer comes between them.
	command(stream string) (entries int, err error)
}

type proposer interface {
	propose(command []byte) error
}

// payloads are JSON objects with a random id and random digits. They repeat after 16 MB, which is far more than any of the
// systems compresses at once. They also give the process the heap of a small application, without which the garbage collector
// would run after every 4 MiB.
var payloads = func() []byte {
	const format = `{"id":"%08x-%04x-%04x-%04x-%012x","amount":%d,"currency":"EUR","customer":"c-%07d"}`
	var all []byte
	for range 160_000 {
		all = fmt.Appendf(all, format, rand.Uint32(), rand.N(1<<16), rand.N(1<<16), rand.N(1<<16), rand.N[int64](1<<48),
			10_000+rand.N(90_000), rand.N(10_000_000))
	}
	return all
}()

var payloadsUsed atomic.Int64

// payload returns the payloads in order, because a random one would cost a cache miss.
func payload() []byte {
	start := int(payloadsUsed.Add(1)) * turn.PayloadBytes % len(payloads)
	return payloads[start:][:turn.PayloadBytes:turn.PayloadBytes]
}

func accountName(number int) string { return "account:" + strconv.Itoa(number) }

// journalName names the streams of unconditional appends, which must not lengthen the streams of commands.
func journalName(number int) string { return "journal:" + strconv.Itoa(number) }
