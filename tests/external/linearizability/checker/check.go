package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

var (
	errIllegal      = errors.New("not linearizable")
	errInconclusive = errors.New("inconclusive")
)

// A checker splits a history into windows, because Porcupine's memory grows with the square of the operations.
type checker struct {
	// The least number of operations in a window, except for the last.
	window int
	// The time limit for each window.
	timeout time.Duration
}

// check returns nil if the history is linearizable. It changes the operations.
func (c checker) check(history []*operation) error {
	final, err := finalRead(history)
	if err != nil {
		return err
	}
	resolveUnknown(history, final)
	var logOps, epochOps []*operation
	for _, op := range history {
		if op.Op != "append" || op.Outcome == "appended" || op.Outcome == "mismatch" || op.Outcome == "conflict" {
			logOps = append(logOps, op)
		}
		if _, observed := op.observedEpoch(); observed {
			epochOps = append(epochOps, op)
		}
	}
	return errors.Join(c.checkLog(logOps, final), c.checkEpochs(epochOps))
}

// finalRead returns the values of the last read of the whole log, which must have begun after every append returned.
func finalRead(history []*operation) ([]uint64, error) {
	var final *operation
	var lastAppend int64
	for _, op := range history {
		if op.Op == "append" {
			lastAppend = max(lastAppend, op.Return)
		} else if op.Op == "read" && op.From == 1 && (final == nil || op.Call > final.Call) {
			final = op
		}
	}
	if final == nil || final.Call < lastAppend || len(final.Values) == 0 {
		return nil, fmt.Errorf("%w: end the history with a read of the whole log, which has entries", errInconclusive)
	}
	return final.Values, nil
}

// resolveUnknown decides the appends without a response. Values are unique, so one that the final read has took effect
// at that index, at any time after its call. Any other had no effect that an operation may have seen.
func resolveUnknown(history []*operation, final []uint64) {
	indexes := make(map[uint64]uint64, len(final))
	for i, value := range final {
		indexes[value] = uint64(i + 1)
	}
	for _, op := range history {
		if index, found := indexes[op.Value]; found && op.Outcome == "unknown" {
			op.Outcome, op.Index, op.Return = "appended", index, math.MaxInt64
		}
	}
}

// lastIndex returns the last index that the log has after the operation.
func lastIndex(op *operation) uint64 {
	switch {
	case op.Op == "read":
		return op.From - 1 + uint64(len(op.Values))
	case op.Op == "load" || op.Outcome == "mismatch":
		return op.Tail
	case op.Outcome == "conflict":
		return max(op.Index, op.leastTail)
	}
	return op.Index
}

// placeConflicts gives each conflict the highest position that a response had shown before its call. A conflict stays legal
// as the log grows, and every operation at a higher position returned after that call, so it may take effect there.
func placeConflicts(ops []*operation) {
	byCall := slices.SortedFunc(slices.Values(ops), func(a, b *operation) int { return cmp.Compare(a.Call, b.Call) })
	byReturn := slices.SortedFunc(slices.Values(ops), func(a, b *operation) int { return cmp.Compare(a.Return, b.Return) })
	var shown uint64
	for _, op := range byCall {
		for ; byReturn[0].Return < op.Call; byReturn = byReturn[1:] {
			shown = max(shown, lastIndex(byReturn[0]))
		}
		op.leastTail = shown
	}
}

func (c checker) checkLog(ops []*operation, final []uint64) error {
	placeConflicts(ops)
	labels := map[uint64]uint64{}
	for _, op := range ops {
		if op.Outcome == "appended" {
			labels[op.Value] = op.Labels
		}
	}
	initial := state{log: &entry{}}
	for _, w := range c.split(ops, lastIndex) {
		// The barrier reads what the window has appended, so the next window may start from the final log's prefix.
		values := final[initial.log.index:min(w.through, uint64(len(final)))]
		barrier := operation{Op: "read", From: initial.log.index + 1, Values: values}
		if err := c.checkWindow(model(initial, stepLog), w, barrier); err != nil {
			return fmt.Errorf("indexes %d to %d: %w", initial.log.index, w.through, err)
		}
		for _, value := range values {
			initial.log = initial.log.append(value, labels[value])
		}
		for _, op := range w.ops {
			epoch, _ := op.observedEpoch()
			initial.epoch = max(initial.epoch, epoch)
		}
	}
	return nil
}

// checkEpochs includes the appends that were rejected for their fence, whose responses show no index.
func (c checker) checkEpochs(ops []*operation) error {
	for _, w := range c.split(ops, func(op *operation) uint64 { epoch, _ := op.observedEpoch(); return epoch }) {
		if err := c.checkWindow(model(state{}, stepEpoch), w, operation{}); err != nil {
			return fmt.Errorf("fencing epochs up to %d: %w", w.through, err)
		}
	}
	return nil
}

// A window has the operations of a range of positions. Every linearization orders the windows by position.
type window struct {
	ops []*operation
	// The highest position.
	through uint64
	// The earliest return in any later window. All operations of this one must take effect before it.
	deadline int64
}

// split groups operations by a position that never falls in a legal sequential history.
func (c checker) split(ops []*operation, position func(*operation) uint64) []window {
	slices.SortStableFunc(ops, func(a, b *operation) int { return cmp.Compare(position(a), position(b)) })
	var windows []window
	for first, end := 0, 1; end <= len(ops); end++ {
		if end == len(ops) || end-first >= c.window && position(ops[end]) > position(ops[end-1]) {
			windows = append(windows, window{ops: ops[first:end], through: position(ops[end-1])})
			first = end
		}
	}
	deadline := int64(math.MaxInt64)
	for i := len(windows) - 1; i >= 0; i-- {
		windows[i].deadline = deadline
		for _, op := range windows[i].ops {
			deadline = min(deadline, op.Return)
		}
	}
	return windows
}

// checkWindow has Porcupine check a window, followed by a barrier operation at its deadline.
func (c checker) checkWindow(m porcupine.Model, w window, barrier operation) error {
	barrier.Call, barrier.Return, barrier.predecessors = w.deadline, w.deadline, len(w.ops)
	var history []porcupine.Operation
	for _, op := range append(slices.Clone(w.ops), &barrier) {
		history = append(history, porcupine.Operation{Input: op, Call: op.Call, Return: op.Return})
	}
	switch porcupine.CheckOperationsTimeout(m, history, c.timeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		return fmt.Errorf("%w; %s", errIllegal, c.explain(m, history))
	}
	return fmt.Errorf("%w after %s: give a longer -timeout", errInconclusive, c.timeout)
}

// explain names the first operation to return that the longest legal order lacks.
func (c checker) explain(m porcupine.Model, history []porcupine.Operation) string {
	_, info := porcupine.CheckOperationsVerbose(m, history, c.timeout)
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}
	var first *operation
	for id, op := range history {
		if !slices.Contains(longest, id) && (first == nil || op.Return < first.Return) {
			first = op.Input.(*operation)
		}
	}
	if first == nil || first.Line == 0 {
		return "the final log differs there, or an operation at a later position returned too early"
	}
	shown := *first
	shown.Values = shown.Values[max(0, len(shown.Values)-4):]
	shown.From += uint64(len(first.Values) - len(shown.Values))
	text, _ := json.Marshal(shown)
	return "no legal order includes " + string(text)
}
