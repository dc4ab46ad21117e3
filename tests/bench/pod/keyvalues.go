package main

import (
	"encoding/json"
	"fmt"
	"io"

	"synod.dev/tests/bench/turn"
)

const (
	keyBytes = 8
	keyCount = 1_000
)

// keyValues is the state that Synod and the Raft library replicate. A command is a key followed by its new value.
type keyValues map[string]string

func putCommand(number int) []byte {
	command := fmt.Appendf(make([]byte, 0, turn.PayloadBytes), "%0*d", keyBytes, number%keyCount)
	return append(command, payload()[keyBytes:]...)
}

func (s keyValues) put(command []byte) { s[string(command[:keyBytes])] = string(command[keyBytes:]) }

func (s keyValues) encode() ([]byte, error) { return json.Marshal(s) }

func (s keyValues) restore(state io.Reader) error {
	clear(s)
	return json.NewDecoder(state).Decode(&s)
}
