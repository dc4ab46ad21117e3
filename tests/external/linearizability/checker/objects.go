package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"

	"github.com/anishathalye/porcupine"
)

// An objectOp is an operation on one lock or on one row of a table. Each object is checked on its own.
type objectOp struct {
	Object string
	// Of a lock: acquire, renew, release, append or observe. Of a row: put, delete or get.
	Op           string
	Call, Return int64
	OK           bool
	// Set for an acquisition or a release without a response.
	Unknown bool
	// A lock's token, or a row's version; 0 for none.
	Version uint64
	// A lock's holder, or a row's value. Both are unique.
	Value    string
	Expected *uint64
	TTL      int64
}

type objectState struct {
	version, highest uint64
	value            string
	// The earliest time at which the lock may expire.
	expiry int64
}

// step returns the state after an operation, and whether its response is legal.
func (s objectState) step(op *objectOp) (objectState, bool) {
	empty := objectState{highest: s.highest}
	written := objectState{version: op.Version, highest: op.Version, value: op.Value, expiry: op.Call + op.TTL}
	switch op.Op {
	case "get", "observe":
		return s, s.version == op.Version && s.value == op.Value
	case "acquire":
		return written, s.version == 0 && op.Version > s.highest
	case "put", "delete":
		matches := op.Expected == nil || *op.Expected == s.version
		if !op.OK {
			return s, !matches
		}
		if op.Op == "delete" {
			written = objectState{highest: op.Version}
		}
		return written, matches && op.Version > s.highest
	case "renew", "release", "append":
		legal := op.OK == (s.version == op.Version)
		if op.OK && op.Op == "release" {
			return empty, legal
		}
		if op.OK && op.Op == "renew" {
			s.expiry = max(s.expiry, written.expiry)
		}
		return s, legal
	}
	return s, false
}

// checkObject lets a lock become free by itself only after its TTL, or after a request without a response.
func (c checker) checkObject(ops []*objectOp) error {
	tokens, givenUp := map[string]uint64{}, map[uint64]int64{}
	for _, op := range ops {
		if op.Op == "observe" {
			tokens[op.Value] = op.Version
		}
	}
	var history []porcupine.Operation
	for _, op := range ops {
		end := op.Return
		if op.Unknown && op.Op == "release" {
			givenUp[op.Version] = op.Call
			continue
		}
		if op.Unknown {
			// It took effect if its holder was observed. Otherwise no response depends on it.
			if op.Version, end = tokens[op.Value], math.MaxInt64; op.Version == 0 {
				continue
			}
			// Its member gives the lock up when the client has gone.
			op.Return, givenUp[op.Version] = end, op.Call
		}
		history = append(history, porcupine.Operation{Input: op, Call: op.Call, Return: end})
	}
	m := porcupine.Model{
		Init: func() any { return objectState{} },
		Step: func(state, input, _ any) (bool, any) {
			s, op := state.(objectState), input.(*objectOp)
			next, legal := s.step(op)
			since, released := givenUp[s.version]
			if !legal && op.TTL > 0 && (op.Return >= s.expiry || released && op.Return >= since) {
				next, legal = objectState{highest: s.highest}.step(op)
			}
			return legal, next
		},
	}
	switch porcupine.CheckOperationsTimeout(m, history, c.timeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		return errIllegal
	}
	return errInconclusive
}

// checkObjects checks a history of locks and rows, and returns the number of its operations.
func (c checker) checkObjects(input io.Reader) (int, error) {
	objects, count := map[string][]*objectOp{}, 0
	decoder := json.NewDecoder(input)
	decoder.DisallowUnknownFields()
	for ; decoder.More(); count++ {
		op := &objectOp{}
		if err := decoder.Decode(op); err != nil {
			return 0, fmt.Errorf("line %d: %w", count+1, err)
		}
		objects[op.Object] = append(objects[op.Object], op)
	}
	for name, ops := range objects {
		if err := c.checkObject(ops); err != nil {
			return 0, fmt.Errorf("%s: %w", name, err)
		}
	}
	return count, nil
}
