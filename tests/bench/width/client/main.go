// The client that ../protocol.py describes, with the Go SDK.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"time"

	"synod.dev/sdk/go/synod"
)

type call struct {
	Name, Key     string
	Number, Count uint64
	Texts         []string
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	operations := newOperations(context.Background(), must(synod.NewClient()))
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	check(output.Encode(slices.Collect(maps.Keys(operations))))
	for {
		var request struct {
			Operation string
			Calls     []call
			Seconds   float64
		}
		err := input.Decode(&request)
		if errors.Is(err, io.EOF) {
			return
		}
		check(err)
		var results []uint64
		began := time.Now()
		for _, call := range request.Calls {
			results = append(results, operations[request.Operation](call))
			if time.Since(began).Seconds() >= request.Seconds {
				break
			}
		}
		check(output.Encode(map[string]any{"results": results, "seconds": time.Since(began).Seconds()}))
	}
}
