package main

import (
	"slices"

	"github.com/anishathalye/porcupine"
)

// An operation is one line of a history. tests/external/linearizability/src/lib.rs describes the fields.
type operation struct {
	Line     int      `json:"line"`
	Op       string   `json:"op"`
	Call     int64    `json:"call"`
	Return   int64    `json:"return"`
	Value    uint64   `json:"value,omitempty"`
	Expected *uint64  `json:"expected,omitempty"`
	Fence    *uint64  `json:"fence,omitempty"`
	Outcome  string   `json:"outcome,omitempty"`
	Index    uint64   `json:"index,omitempty"`
	Tail     uint64   `json:"tail,omitempty"`
	Epoch    uint64   `json:"epoch,omitempty"`
	From     uint64   `json:"from,omitempty"`
	Values   []uint64 `json:"values,omitempty"`
	Labels   uint64   `json:"labels,omitempty"`
	Query    []uint64 `json:"query,omitempty"`
	After    uint64   `json:"after,omitempty"`
	// For a conflict, whose response shows no last index: the least one that the log can have had.
	leastTail uint64
	// For the barrier at the end of a window: the number of operations that must precede it.
	predecessors int
}

// An entry is the end of an immutable log. The empty log is an entry with index 0.
type entry struct {
	index, value, labels uint64
	previous             *entry
}

func (e *entry) append(value, labels uint64) *entry {
	return &entry{e.index + 1, value, labels, e}
}

// matches reports whether the entry has all labels of any item of the query.
func (e *entry) matches(query []uint64) bool {
	return slices.ContainsFunc(query, func(item uint64) bool { return e.labels&item == item })
}

// search returns the values of the entries after an index that match the query, oldest first.
func (e *entry) search(query []uint64, after uint64) []uint64 {
	var values []uint64
	for ; e.index > after; e = e.previous {
		if e.matches(query) {
			values = append(values, e.value)
		}
	}
	slices.Reverse(values)
	return values
}

// hasMatchAt reports whether the log has an entry at this index, which matches the query.
func (e *entry) hasMatchAt(query []uint64, index uint64) bool {
	for e.index > index {
		e = e.previous
	}
	return e.index == index && e.matches(query)
}

// endsWith reports whether the entries from index `from` on are exactly these values.
func (e *entry) endsWith(from uint64, values []uint64) bool {
	if e.index+1 != from+uint64(len(values)) {
		return false
	}
	for i := len(values) - 1; i >= 0; i, e = i-1, e.previous {
		if e.value != values[i] {
			return false
		}
	}
	return true
}

func (e *entry) equal(other *entry) bool {
	for ; e != other; e, other = e.previous, other.previous {
		if e.index != other.index || e.value != other.value {
			return false
		}
	}
	return true
}

type state struct {
	log *entry
	// The highest fencing epoch that a response has shown. Elections raise the real one at any time.
	epoch uint64
	// The number of linearized operations.
	steps int
}

// observedEpoch returns the fencing epoch that the log had when it gave this response, if the response shows it.
func (op *operation) observedEpoch() (uint64, bool) {
	switch {
	case op.Outcome == "fenced":
		return op.Epoch, true
	case op.Fence != nil && (op.Outcome == "appended" || op.Outcome == "mismatch"):
		return *op.Fence, true
	}
	return 0, false
}

// stepEpoch is the sequential specification of fencing: the epoch never falls, and only another epoch is rejected.
func stepEpoch(s state, op *operation) (bool, state) {
	epoch, observed := op.observedEpoch()
	if !observed {
		return true, s
	}
	legal := epoch >= s.epoch && op.Fence != nil && (op.Outcome == "fenced") == (*op.Fence != epoch)
	s.epoch = epoch
	return legal, s
}

// stepLog is the sequential specification of the log.
func stepLog(s state, op *operation) (bool, state) {
	legal, s := stepEpoch(s, op)
	tail := s.log.index
	switch {
	case !legal:
		return false, s
	case op.Op == "read":
		return s.log.endsWith(op.From, op.Values), s
	case op.Op == "load":
		return op.Tail == tail && slices.Equal(s.log.search(op.Query, op.From-1), op.Values), s
	case op.Outcome == "conflict":
		return op.Index > op.After && s.log.hasMatchAt(op.Query, op.Index), s
	case op.Outcome == "mismatch":
		return op.Tail == tail && op.Expected != nil && *op.Expected != tail, s
	case op.Index != tail+1 || op.Expected != nil && *op.Expected != tail:
		return false, s
	case op.Query != nil && (op.After > tail || s.log.search(op.Query, op.After) != nil):
		return false, s
	}
	s.log = s.log.append(op.Value, op.Labels)
	return true, s
}

func model(initial state, step func(state, *operation) (bool, state)) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return initial },
		Step: func(before, input, _ any) (bool, any) {
			s, op := before.(state), input.(*operation)
			if s.steps < op.predecessors {
				return false, s
			}
			s.steps++
			return step(s, op)
		},
		Equal: func(a, b any) bool {
			one, other := a.(state), b.(state)
			return one.epoch == other.epoch && one.steps == other.steps && one.log.equal(other.log)
		},
	}
}
