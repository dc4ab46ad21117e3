// Package kv is a replicated key-value store, to copy.
package kv

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

// Store has all values.
type Store map[string]string

// Command is an entry of the log: {"set": ["color", "red"]} or {"delete": "color"}.
type Command struct {
	Set    []string `json:"set,omitempty"`
	Delete *string  `json:"delete,omitempty"`
}

// parse returns the command of an entry. Any program can append anything, so every replica skips an entry that is malformed.
func parse(payload []byte) (command Command, err error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(payload, &fields); err != nil {
		return command, fmt.Errorf("%w: %w", machine.ErrInvalidEntry, err)
	}
	for name := range fields {
		// A later release may know this command. To skip it would make the states differ, so the replica stops.
		if name != "set" && name != "delete" {
			return command, fmt.Errorf("unknown command %q", name)
		}
	}
	if json.Unmarshal(payload, &command) != nil || len(command.Set) != 2 && command.Delete == nil {
		return command, fmt.Errorf("%w: expected a key and a value to set, or a key to delete", machine.ErrInvalidEntry)
	}
	return command, nil
}

// Apply executes a command, and returns the key's previous value, or nil if it had none.
func (s Store) Apply(entry synod.Entry) (previous *string, err error) {
	command, err := parse(entry.Payload)
	if err != nil {
		return nil, err
	}
	var key string
	if len(command.Set) == 2 {
		key = command.Set[0]
	} else {
		key = *command.Delete
	}
	if value, ok := s[key]; ok {
		previous = &value
	}
	if delete(s, key); len(command.Set) == 2 {
		s[key] = command.Set[1]
	}
	return previous, nil
}

// Snapshot captures all values.
func (s Store) Snapshot() (io.WriterTo, error) {
	state, err := json.Marshal(s)
	return bytes.NewBuffer(state), err
}

// Digest is equal for equal values, because Marshal sorts the keys.
func (s Store) Digest() ([]byte, error) { return json.Marshal(s) }

// Restore replaces all values.
func (s Store) Restore(state io.Reader) error {
	clear(s)
	return json.NewDecoder(state).Decode(&s)
}
