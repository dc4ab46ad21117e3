// peers puts the load of synod-bench on other systems, each through its own client library, and on Synod through the
// gRPC library that etcd's client uses.
//
// It prints one JSON object; the type result describes it.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
)

// call is the request that a client repeats.
type call func(context.Context) error

var (
	system      = flag.String("system", "etcd", "etcd, nats, postgres or synod")
	endpoints   = flag.String("endpoints", "", "the addresses of all servers")
	work        = flag.String("work", "append", "append, read (linearizable), local (what the server itself has), delivery, read-after-write, jobs or locks")
	follower    = flag.Bool("follower", false, "send requests to a follower")
	leader      = flag.Bool("leader", false, "only print the address of the leader")
	clients     = flag.Int("clients", 1, "concurrent requests")
	connections = flag.Int("connections", 8, "connections that the clients share")
	size        = flag.Int("size", 100, "bytes of a value")
	batch       = flag.Int("batch", 1, "values per request")
	pipelined   = flag.Bool("pipelined", false, "nats: publish asynchronously, and await the acknowledgement")
	seconds     = flag.Float64("seconds", 5, "how long to measure")
	warmUp      = flag.Float64("warm-up", 0.5, "how long to warm up before")
	rate        = flag.Float64("rate", 0, "offered requests per second; 0 for a closed loop")
	times       = flag.Bool("times", false, "print the time of each response")
	quantiles   = flag.String("quantiles", "0.5,0.99", "the latencies to print")
)

func main() {
	flag.Parse()
	log.SetFlags(0)
	servers := strings.Split(*endpoints, ",")
	if *subjectWork != "" {
		stream = subjectStream
	}
	leading, err := leaderIndex(servers)
	if err != nil {
		log.Fatalf("%s: %v", *system, err)
	}
	if *leader {
		fmt.Println(servers[leading])
		return
	}
	used := leading
	if *follower {
		used = (leading + 1) % len(servers)
	}
	outcome, err := run(servers[leading], servers[used])
	if err != nil {
		log.Fatalf("%s: %v", *system, err)
	}
	outcome.Conflicts = conflicts.Load()
	if err := json.NewEncoder(os.Stdout).Encode(outcome); err != nil {
		log.Fatal(err)
	}
}

// run puts the load on one server.
func run(leader, server string) (result, error) {
	switch {
	case *subjectWork != "":
		return runSubjectWork(server)
	case *work == "jobs":
		return measureRiver(server)
	case *work == "locks":
		return measureLocks(server)
	case *work == "delivery":
		return measureDelivery(leader, server)
	case *work == "read-after-write":
		return measureReadAfterWrite(server)
	}
	calls, err := connect(server)
	if err != nil {
		return result{}, err
	}
	return measure(calls), nil
}

// leaderIndex returns the index of the leader.
func leaderIndex(servers []string) (int, error) {
	switch *system {
	case "etcd":
		return etcdLeader(servers)
	case "nats":
		return natsLeader(servers)
	case "postgres":
		return postgresLeader(servers)
	}
	// Only the leader's socket is given.
	return 0, nil
}

// connect returns one call per connection.
func connect(server string) ([]call, error) {
	var calls []call
	for range min(*connections, *clients) {
		var one call
		var err error
		switch *system {
		case "etcd":
			one, err = etcd(server)
		case "nats":
			one, err = natsStream(server)
		case "postgres":
			one, err = postgres(server)
		case "synod":
			one, err = synod(server)
		default:
			err = fmt.Errorf("there is no such system")
		}
		if err != nil {
			return nil, err
		}
		calls = append(calls, one)
	}
	return calls, nil
}
