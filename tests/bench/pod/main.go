// Command pod is the application in one of the benchmark's three pods. It reads a request from each line of its standard input,
// puts that load on its server through the system's usual Go client, and prints the result. Its connections stay open
// between requests, as an application's do.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strings"

	"synod.dev/tests/bench/turn"
)

// ctx never ends, because the harness has the time limit.
var ctx = context.Background()

func main() {
	system := flag.String("system", "", "synod, postgres, etcd, nats or raft")
	server := flag.String("server", "", "the socket or address of the pod's server; for raft, the pod's own address")
	peers := flag.String("peers", "", "for raft, the addresses of all pods, with commas")
	dir := flag.String("dir", "", "for raft, the folder of the log")
	flag.Parse()
	log.SetFlags(0)

	var connect func() (client, error)
	switch *system {
	case "synod":
		connect = func() (client, error) { return connectSynod(*server) }
	case "postgres":
		connect = func() (client, error) { return connectPostgres(*server) }
	case "etcd":
		connect = func() (client, error) { return connectEtcd(*server) }
	case "nats":
		connect = func() (client, error) { return connectNats(*server) }
	case "raft":
		node, err := startRaft(*dir, *server, strings.Split(*peers, ","))
		if err != nil {
			log.Fatal(err)
		}
		connect = func() (client, error) { return node, nil }
	default:
		log.Fatalf("there is no system %q: see -help", *system)
	}
	if err := serve(&application{connect: connect}); err != nil {
		log.Fatal(err)
	}
}

func serve(app *application) error {
	requests, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var request turn.Request
		if err := requests.Decode(&request); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("read a request: %w", err)
		}
		result, err := app.run(request)
		if err != nil {
			result = turn.Result{Error: err.Error()}
		}
		if err := results.Encode(result); err != nil {
			return fmt.Errorf("write a result: %w", err)
		}
	}
}
