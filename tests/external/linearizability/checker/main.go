// Command checker has Porcupine check that a history of a Synod log is linearizable (docs: design/testing.md, "Linearizability").
//
// The exit status is 0 if it is, and 1 if it is not or the check is inconclusive.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"time"
)

var outcomes = []string{"appended", "mismatch", "conflict", "fenced", "rejected", "unknown"}

func parse(input io.Reader) ([]*operation, error) {
	var history []*operation
	decoder := json.NewDecoder(input)
	decoder.DisallowUnknownFields()
	for {
		op := &operation{Line: len(history) + 1}
		if err := decoder.Decode(op); errors.Is(err, io.EOF) {
			return history, nil
		} else if err != nil {
			return nil, fmt.Errorf("line %d: %w", op.Line, err)
		}
		known := (op.Op == "read" || op.Op == "load") && op.From > 0 || op.Op == "append" && slices.Contains(outcomes, op.Outcome)
		if !known || op.Return < op.Call {
			return nil, fmt.Errorf("line %d is no valid operation", op.Line)
		}
		history = append(history, op)
	}
}

// count returns the number of operations of each kind.
func count(history []*operation) map[string]int {
	counts := map[string]int{}
	for _, op := range history {
		switch {
		case op.Op != "append":
			counts[op.Op]++
		case op.Outcome == "appended" && op.Query != nil:
			counts["appended_with_query"]++
		case op.Outcome == "appended" && op.Expected != nil:
			counts["appended_with_condition"]++
		case op.Outcome == "appended" && op.Fence != nil:
			counts["appended_with_fence"]++
		default:
			counts[op.Outcome]++
		}
	}
	return counts
}

func run(c checker, path string, objects bool) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if objects {
		count, err := c.checkObjects(file)
		if err == nil {
			fmt.Printf("linearizable: %d operations\n", count)
		}
		return err
	}
	history, err := parse(file)
	if err != nil {
		return err
	}
	counts, _ := json.Marshal(count(history))
	if err := c.check(history); err != nil {
		return err
	}
	fmt.Printf("linearizable: %d operations %s\n", len(history), counts)
	return nil
}

func main() {
	var c checker
	flag.IntVar(&c.window, "window", 2000, "operations in each window")
	flag.DurationVar(&c.timeout, "timeout", time.Minute, "time limit for each window")
	objects := flag.Bool("objects", false, "the history is one of locks and tables")
	flag.Parse()
	if flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "usage: checker [-objects] [-window N] [-timeout 1m] HISTORY.jsonl")
		os.Exit(2)
	}
	if err := run(c, flag.Arg(0), *objects); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
