package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"synod.dev/sdk/go/examples/kv"
	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

// storeShape has the arguments of machine_start that shape the machine.
type storeShape struct {
	Digest   bool   `json:"digest"`
	Scratch  bool   `json:"scratch"`
	Streamed bool   `json:"streamed"`
	Quirk    string `json:"quirk"`
}

// testStore is the example's store, with the commands and the quirks that the suite adds.
type testStore struct {
	values kv.Store
	client *synod.Client
	shape  storeShape
}

// machine returns the store with only the optional methods that its shape asks for.
func (s testStore) machine() machine.Machine[*string] {
	switch scratcher := (testScratcher{s.client, s.shape}); {
	case s.shape.Digest && s.shape.Scratch:
		return struct {
			testStore
			machine.Digester
			testScratcher
		}{s, s.values, scratcher}
	case s.shape.Digest:
		return struct {
			testStore
			machine.Digester
		}{s, s.values}
	case s.shape.Scratch:
		return struct {
			testStore
			testScratcher
		}{s, scratcher}
	}
	return s
}

type testScratcher struct {
	client *synod.Client
	shape  storeShape
}

func (s testScratcher) Scratch() (machine.Machine[*string], error) {
	return testStore{kv.Store{}, s.client, s.shape}.machine(), nil
}

func (s testStore) Apply(entry synod.Entry) (*string, error) {
	var command struct {
		kv.Command
		Fail string
		Tail bool
	}
	// The store reports what is not a command.
	_ = json.Unmarshal(entry.Payload, &command)
	switch {
	case entry.Tombstone != 0:
		s.values[entry.Tags[0]] = "ended"
		return nil, nil
	case command.Fail != "":
		s.values[command.Fail] = "half"
		return nil, errors.New("the command asks for a failure")
	case command.Tail:
		_, err := s.client.Tail(context.Background(), synod.Linearizable)
		return nil, err
	case command.Delete != nil && s.shape.Quirk == "skips_delete":
		return nil, fmt.Errorf("%w: this release cannot delete", machine.ErrInvalidEntry)
	}
	previous, err := s.values.Apply(entry)
	if err != nil {
		// The suite's machine also skips the commands at which the example fails.
		return nil, errors.Join(machine.ErrInvalidEntry, err)
	}
	if len(command.Set) == 2 && s.shape.Quirk == "upper_case" {
		s.values[command.Set[0]] = strings.ToUpper(command.Set[1])
	}
	return previous, nil
}

func (s testStore) Snapshot() (io.WriterTo, error) {
	state, err := json.Marshal(s.values)
	if s.shape.Quirk == "new_format" || s.shape.Quirk == "broken_snapshot" {
		state = append([]byte("#"), state...)
	}
	if s.shape.Streamed {
		return piecemeal(state), err
	}
	return bytes.NewReader(state), err
}

func (s testStore) Restore(state io.Reader) error {
	if s.shape.Quirk != "new_format" {
		return s.values.Restore(state)
	}
	whole, err := io.ReadAll(state)
	if err != nil {
		return err
	}
	return s.values.Restore(bytes.NewReader(bytes.TrimPrefix(whole, []byte("#"))))
}

// piecemeal is a state that is written in many small pieces.
type piecemeal []byte

func (p piecemeal) WriteTo(target io.Writer) (int64, error) {
	// Without the reader's own WriteTo, Copy goes through its buffer.
	return io.Copy(target, struct{ io.Reader }{bytes.NewReader(p)})
}
