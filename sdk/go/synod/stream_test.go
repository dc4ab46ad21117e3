package synod_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodpb"
	"synod.dev/sdk/go/synodtest"
)

// shortLog answers the first attempt of an append with an unknown outcome, and later ones with BEYOND_TAIL.
type shortLog struct{ synodpb.UnimplementedLogServer }

func (shortLog) AppendStream(stream grpc.BidiStreamingServer[synodpb.AppendStreamRequest, synodpb.AppendStreamResponse]) error {
	_ = stream.SendHeader(metadata.Pairs("synod-log", "short"))
	failure := &synodpb.Failure{Code: uint32(codes.Unavailable), Reason: synodpb.Reason_REASON_OUTCOME_UNKNOWN, Outcome: synodpb.Outcome_OUTCOME_UNKNOWN}
	for {
		request, err := stream.Recv()
		if err != nil {
			return err
		}
		_ = stream.Send(&synodpb.AppendStreamResponse{RequestId: request.GetRequestId(), Outcomes: []*synodpb.AppendOutcome{{Failure: failure}}})
		failure = &synodpb.Failure{Code: uint32(codes.OutOfRange), Reason: synodpb.Reason_REASON_BEYOND_TAIL, Outcome: synodpb.Outcome_OUTCOME_NOT_APPENDED}
	}
}

func TestBeyondTailDoesNotSettleAnEarlierAttemptWithAKey(t *testing.T) {
	client, ctx := serve(t, func(server *grpc.Server) { synodpb.RegisterLogServer(server, shortLog{}) }), within(t, time.Minute)
	for _, outcome := range []synod.Outcome{synod.ErrOutcomeUnknown, synod.ErrNotAppended} {
		_, err := client.Append(ctx, nil, synod.WithKey(string(outcome)), synod.WithCondition(synod.LastIndexIs(7)))
		if !errors.Is(err, synod.ErrBeyondTail) || !errors.Is(err, outcome) {
			t.Errorf("want %s, got %v", outcome, err)
		}
	}
}

// sparseLog has an empty first page, and grows while it is read.
type sparseLog struct{ synodpb.UnimplementedLogServer }

func (sparseLog) Read(_ context.Context, request *synodpb.ReadRequest) (*synodpb.ReadResponse, error) {
	return map[uint64]*synodpb.ReadResponse{
		1: {More: true, Next: 4, LastIndex: 9},
		4: {Entries: []*synodpb.Entry{{Index: 5}}, More: true, Next: 7, LastIndex: 10},
		7: {Entries: []*synodpb.Entry{{Index: 9}, {Index: 11}}, Next: 13, Through: 12, LastIndex: 12},
	}[request.GetFrom()], nil
}

func TestLoadContinuesAfterAnEmptyPageAndEndsWithTheLastPage(t *testing.T) {
	client := serve(t, func(server *grpc.Server) { synodpb.RegisterLogServer(server, sparseLog{}) })
	entries, through, err := client.Load(within(t, time.Minute), synod.Tags("t"))
	if err != nil || len(entries) != 3 || through != 12 {
		t.Errorf("%v through %d: %v", entries, through, err)
	}
}

func TestOptionsThatWouldBeIgnoredAreInvalid(t *testing.T) {
	client, ctx := serve(t, func(*grpc.Server) {}), within(t, time.Minute)
	condition := synod.WithCondition(synod.Condition{FailIf: synod.Tags("t")})
	_, noStream := client.Append(ctx, nil, synod.WithExpectedVersion(1))
	_, twoConditions := client.Append(ctx, nil, condition, condition)
	_, notText := client.Append(ctx, nil, synod.WithTags("\xff"))
	_, _, limited := client.Load(ctx, synod.Tags("t"), synod.Limit(1))
	_, _, fromFirst := client.Load(ctx, synod.Tags("t"), synod.FromFirst())
	_, twoQueries := client.Stream("s").Subscribe(ctx, synod.FromFirst(), synod.Types("t"))
	for at, err := range []error{noStream, twoConditions, notText, limited, fromFirst, twoQueries, client.Queue("q").Work(ctx, nil)} {
		if !errors.Is(err, synod.ErrInvalidArgument) {
			t.Errorf("call %d: %v", at, err)
		}
	}
}

// The first attempt panics. The second does not wait for its append, and stops the worker.
func TestWorkerRetriesAPanicAndWaitsForTheResult(t *testing.T) {
	client, ctx := synodtest.Start(t, 1).Client(0), within(t, time.Minute)
	queue := client.Queue("q")
	_, created := queue.Create(ctx, synod.QueueConfig{Query: synod.Types("job"), Backoff: time.Millisecond})
	_, appended := client.Append(ctx, nil, synod.WithType("job"))
	working, stop := context.WithCancel(ctx)
	defer stop()
	worked := queue.Work(working, func(ctx context.Context, job synod.Job) error {
		if job.Attempt == 1 {
			panic("on purpose")
		}
		stop()
		client.Stream("results").Submit(ctx, []synod.NewEntry{{}}, synod.WithAck(job))
		return nil
	})
	results, _, loaded := client.Stream("results").Load(ctx)
	state, err := queue.Get(ctx, synod.Linearizable)
	if err := errors.Join(created, appended, worked, loaded, err); err != nil || len(results) != 1 || state.Acknowledged != 1 {
		t.Errorf("%d results, %+v: %v", len(results), state, err)
	}
}
