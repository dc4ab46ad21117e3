package main

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"synod.dev/tests/bench/turn"
)

// application owns the pod's clients.
type application struct {
	connect func() (client, error)
	clients []client
}

// operation is one step of a caller. It returns the number of entries that it has loaded.
type operation func(number int) (entries int, err error)

func (a *application) run(request turn.Request) (turn.Result, error) {
	for len(a.clients) < request.Clients {
		connected, err := a.connect()
		if err != nil {
			return turn.Result{}, fmt.Errorf("connect: %w", err)
		}
		a.clients = append(a.clients, connected)
	}
	var operations []operation
	for _, connected := range a.clients[:request.Clients] {
		step := operationOf(connected, request)
		if step == nil {
			return turn.Result{}, fmt.Errorf("this system does not have the work %q", request.Work)
		}
		operations = append(operations, step)
	}
	if _, isExclusive := a.clients[0].(exclusive); isExclusive && request.Callers > request.Clients {
		operations = []operation{pooled(operations)}
	}
	return closedLoop(request, operations)
}

// operationOf returns nil if the client cannot do the requested work.
func operationOf(connected client, request turn.Request) operation {
	appends, canAppend := connected.(appender)
	loads, canLoad := connected.(loader)
	commands, canCommand := connected.(commander)
	proposals, canPropose := connected.(proposer)
	switch work := request.Work; {
	case work == turn.Leads:
		return func(int) (int, error) { return 0, connected.leads() }
	case work == turn.Fill && canLoad:
		return func(number int) (int, error) { return 0, loads.fill(number*turn.FillBatch, request.Streams) }
	case work == turn.FinishFill:
		return func(int) (int, error) { return 0, finishFill(connected) }
	case work == turn.LoadInOrder && canLoad:
		return func(number int) (int, error) { return loads.load(accountName(number)) }
	case work == turn.Load && canLoad:
		return func(int) (int, error) { return loads.load(accountName(rand.N(request.Streams))) }
	case work == turn.Append && canAppend:
		return func(int) (int, error) { return 0, appends.append(journalName(rand.N(request.Streams))) }
	case work == turn.Command && canCommand:
		return func(int) (int, error) { return commands.command(accountName(rand.N(request.Streams))) }
	case work == turn.Propose && canPropose:
		return func(number int) (int, error) { return 0, proposals.propose(putCommand(number)) }
	}
	return nil
}

func finishFill(connected client) error {
	if finisher, hasWork := connected.(fillFinisher); hasWork {
		return finisher.finishFill()
	}
	return nil
}

// pooled returns an operation that waits until one of the given ones is free, and runs that.
func pooled(operations []operation) operation {
	free := make(chan operation, len(operations))
	for _, step := range operations {
		free <- step
	}
	return func(number int) (int, error) {
		step := <-free
		defer func() { free <- step }()
		return step(number)
	}
}

// closedLoop divides the callers among the operations. The first failure ends it.
func closedLoop(request turn.Request, operations []operation) (turn.Result, error) {
	var (
		started, loaded atomic.Int64
		recording       sync.Mutex
		latencies       = turn.NewHistogram()
		began           = time.Now()
	)
	isFinished := func(number int, now time.Time) bool {
		if request.Count > 0 {
			return number >= request.Count
		}
		return now.Sub(began) >= request.Duration
	}
	callers, failed := errgroup.WithContext(ctx)
	for caller := range request.Callers {
		step := operations[caller%len(operations)]
		callers.Go(func() error {
			for failed.Err() == nil {
				number, sent := int(started.Add(1))-1, time.Now()
				if isFinished(number, sent) {
					break
				}
				entries, err := step(number)
				if err != nil {
					return err
				}
				latency := time.Since(sent)
				loaded.Add(int64(entries))
				recording.Lock()
				err = latencies.RecordValue(latency.Microseconds())
				recording.Unlock()
				if err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := callers.Wait(); err != nil {
		return turn.Result{}, err
	}
	return turn.Result{Elapsed: time.Since(began), Latencies: latencies.Export(), LoadedEntries: loaded.Load()}, nil
}
