// Command kv-go is a replicated key-value store: PUT /KEY/VALUE and GET /KEY, at any replica.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"maps"
	"net/http"
	"os"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

// store has all values. A command is an object of those to set.
type store map[string]string

func (s store) Apply(entry synod.Entry) (any, error) {
	if err := json.Unmarshal(entry.Payload, new(map[string]any)); err != nil {
		return nil, errors.Join(machine.ErrInvalidEntry, err)
	}
	var command store
	if err := json.Unmarshal(entry.Payload, &command); err != nil {
		return nil, err // A later release may know this command, so this one must not skip it.
	}
	maps.Copy(s, command)
	return nil, nil
}
func (s store) Restore(state io.Reader) error { clear(s); return json.NewDecoder(state).Decode(&s) }
func (s store) Snapshot() (io.WriterTo, error) {
	state, err := json.Marshal(s)
	return bytes.NewBuffer(state), err
}

// Digest lets the members compare replicas. Marshal sorts the keys, so equal values give equal bytes.
func (s store) Digest() ([]byte, error) { return json.Marshal(s) }

func main() {
	client, err := synod.NewClient()
	if err != nil {
		log.Fatal(err)
	}
	values := store{}
	replica, err := machine.Start(context.Background(), client, values)
	if err != nil {
		log.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /{key}/{value}", func(w http.ResponseWriter, r *http.Request) {
		command, _ := json.Marshal(store{r.PathValue("key"): r.PathValue("value")})
		if _, err := replica.Propose(r.Context(), command); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET /{key}", func(w http.ResponseWriter, r *http.Request) {
		value := ""
		if err := replica.Query(r.Context(), func() { value = values[r.PathValue("key")] }); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
		io.WriteString(w, value)
	})
	go func() { log.Fatal(http.ListenAndServe(os.Args[1], mux)) }()
	<-replica.Done() // The machine failed, or the log was restored.
	log.Fatal(replica.Err())
}
