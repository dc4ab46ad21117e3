// Command conformance is the adapter between the conformance suite and this SDK: sdk/conformance/README.md has its
// protocol. It reads calls from standard input, one JSON object a line, and prints their responses.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

type request struct {
	ID   uint64          `json:"id"`
	Call string          `json:"call"`
	Args json.RawMessage `json:"args"`
}

// object is a response.
type object map[string]any

// later waits for the result of a call that is already made.
type later func() (any, error)

// call is a call of the suite, with its context and its client.
type call struct {
	arguments
	ctx    context.Context
	client *synod.Client
}

type adapter struct {
	calls map[string]func(call) later

	mu      sync.Mutex
	clients map[string]*synod.Client
	events  []synod.ConnectionState
	// onLost is appended by the listener at the next lost connection.
	onLost  []synod.NewEntry
	streams map[uint64]*synod.Subscription
	// jobs are the claimed jobs, by their receipts.
	jobs sync.Map
	// locks are the acquired locks by their tokens, and watches the open watches by their names.
	locks, watches sync.Map
	worker         atomic.Pointer[testWorker]
	replicas       map[string]*testReplica
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	a := &adapter{streams: map[uint64]*synod.Subscription{}, events: []synod.ConnectionState{}}
	client, err := synod.NewClient(synod.WithConnectionEvents(a.listen))
	if err != nil {
		return err
	}
	a.clients = map[string]*synod.Client{"": client}
	a.replicas = map[string]*testReplica{}
	a.calls = a.table()
	maps.Copy(a.calls, a.coordinationCalls())
	output := json.NewEncoder(os.Stdout)
	output.SetEscapeHTML(false)
	var printing sync.Mutex
	var calls sync.WaitGroup
	lines := bufio.NewReaderSize(os.Stdin, 1<<20)
	for {
		line, err := lines.ReadBytes('\n')
		if len(line) == 0 && err != nil {
			break
		}
		var request request
		if err := json.Unmarshal(line, &request); err != nil {
			return fmt.Errorf("a line that is no call: %w", err)
		}
		result := a.begin(request)
		calls.Go(func() {
			ok, err := result()
			response := object{"id": request.ID, "ok": ok}
			if err != nil {
				response = object{"id": request.ID, "error": errorJSON(err)}
			}
			printing.Lock()
			defer printing.Unlock()
			// Nobody reads responses any more if this fails.
			_ = output.Encode(response)
		})
	}
	calls.Wait()
	return client.Close()
}

// begin makes a call, in the order of the lines.
func (a *adapter) begin(request request) later {
	handle, known := a.calls[request.Call]
	if !known {
		return failure(usage("there is no call %q", request.Call))
	}
	var c call
	if len(request.Args) > 0 {
		// Go's types cannot express an unknown option, or a value that does not decode.
		decoder := json.NewDecoder(bytes.NewReader(request.Args))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&c.arguments); err != nil {
			return failure(usage("arguments of %s: %v", request.Call, err))
		}
	}
	if c.TimeoutMs != nil && *c.TimeoutMs < 0 && request.Call != "client_open" {
		return failure(usage("a context has a deadline, and cannot have a negative timeout"))
	}
	a.mu.Lock()
	c.client = a.clients[c.Client]
	a.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	if c.CancelAfterMs != nil {
		time.AfterFunc(milliseconds(*c.CancelAfterMs), cancel)
	}
	c.ctx = ctx
	stop := cancel
	if c.TimeoutMs != nil {
		c.ctx, stop = context.WithTimeout(ctx, milliseconds(*c.TimeoutMs))
	}
	result := handle(c)
	return func() (any, error) {
		defer cancel()
		defer stop()
		return result()
	}
}

func failure(err error) later { return func() (any, error) { return nil, err } }

func usage(format string, args ...any) error {
	return fmt.Errorf("%w: %s", synod.ErrInvalidArgument, fmt.Sprintf(format, args...))
}

// kinds are the suite's kinds of errors; the first match counts.
var kinds = []struct {
	err  error
	name string
}{
	{synod.ErrInvalidArgument, "usage"},
	{context.Canceled, "cancelled"},
	{machine.ErrAlreadyApplied, "already_applied"},
	{machine.ErrResultUnknown, "result_unknown"},
	{machine.ErrMachineFailed, "machine_failed"},
	{machine.ErrInvalidEntry, "invalid_entry"},
	{synod.ErrConditionFailed, "condition_failed"},
	{synod.ErrNotAppended, "not_appended"},
	{synod.ErrOutcomeUnknown, "outcome_unknown"},
}

func errorJSON(err error) object {
	fields := object{"kind": "request", "message": err.Error()}
	for _, kind := range kinds {
		if errors.Is(err, kind.err) {
			fields["kind"] = kind.name
			break
		}
	}
	if at, ok := errors.AsType[*machine.EntryError](err); ok {
		fields["metadata"] = object{"index": at.Index}
	} else if failure, ok := errors.AsType[*synod.Error](err); ok && fields["kind"] != "usage" && fields["kind"] != "cancelled" {
		fields["reason"], fields["resource"], fields["metadata"] = failure.Reason, failure.Resource, failure.Metadata
	}
	return fields
}
