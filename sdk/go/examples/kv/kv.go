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

// Apply executes a command, and returns the key's previous value, or nil if it had none.
func (s Store) Apply(entry synod.Entry) (previous *string, err error) {
	var command Command
	var key string
	switch err := json.Unmarshal(entry.Payload, &command); {
	case err != nil:
		return nil, fmt.Errorf("%w: %w", machine.ErrInvalidEntry, err)
	case len(command.Set) == 2:
		key = command.Set[0]
	case command.Delete != nil:
		key = *command.Delete
	default:
		return nil, fmt.Errorf("%w: neither set nor delete", machine.ErrInvalidEntry)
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

// Restore replaces all values.
func (s Store) Restore(state io.Reader) error {
	clear(s)
	return json.NewDecoder(state).Decode(&s)
}
