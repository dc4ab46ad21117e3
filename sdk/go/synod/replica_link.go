package synod

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"

	"synod.dev/sdk/go/internal/link"
	"synod.dev/sdk/go/synodpb"
)

// ReplicaLink sends the requests of one replica. It connects package machine to the client, and is not for applications: its
// methods may change in any version.
type ReplicaLink struct {
	client  *Client
	replica link.Replica
}

// NewReplicaLink is for package machine only.
func NewReplicaLink(client *Client, replica link.Replica) *ReplicaLink {
	return &ReplicaLink{client: client, replica: replica}
}

// Follow passes the member's instructions to the follower, and opens the stream again after every failure that can pass. It
// returns the final error. The query is nil if every entry is a command.
func (l *ReplicaLink) Follow(ctx context.Context, query *Query, follower link.Follower[Entry]) error {
	if err := validText("the name of the checkpoints", l.replica.Name); err != nil {
		return err
	}
	var filter *synodpb.Query
	if query != nil {
		var err *Error
		if filter, err = query.encode("the query"); err != nil {
			return err
		}
	}
	ctx, unlink := linked(ctx, l.client.ctx)
	defer unlink()
	delays, wasAccepted := newBackoff(), false
	var previous *Error
	for {
		request, openedAt := follower.Describe(), time.Now()
		request.Name, request.Replica, request.Query = l.replica.Name, l.replica.ID, filter
		isAccepted, failure := l.followStream(ctx, request, follower)
		if ctx.Err() != nil {
			return interrupted(ctx)
		}
		if wasAccepted = wasAccepted || isAccepted; !reopens(failure, wasAccepted) {
			return failure
		}
		// A stream that fails again at once, for example at the same report, must not be reopened in a tight loop.
		if isAccepted && time.Since(openedAt) > maxDelay {
			delays = newBackoff()
		}
		previous = failure.after(previous)
		follower.Disconnected(previous)
		sleep(ctx, delays.after(failure.RetryAfter))
	}
}

// followStream executes the instructions of one stream. It returns whether any has arrived, and why the stream has ended.
func (l *ReplicaLink) followStream(
	ctx context.Context, request *synodpb.FollowMachineRequest, follower link.Follower[Entry],
) (isAccepted bool, failure *Error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for message, err := range messages(ctx, l.open, request) {
		if err != nil {
			return isAccepted, err
		}
		isAccepted = true
		if count := len(message.entries); count > 0 {
			l.client.NotBefore(message.entries[count-1].Index)
		}
		if err := follower.Execute(ctx, &message.FollowMachineResponse, message.entries); err != nil {
			return true, failed(err)
		}
	}
	return isAccepted, local(ErrTransport, "the member ended the stream")
}

func (l *ReplicaLink) open(
	ctx context.Context, request *synodpb.FollowMachineRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[instruction], error) {
	stream, err := l.client.machines.FollowMachine(ctx, request, withEntryCodec)
	return &grpc.GenericClientStream[synodpb.FollowMachineRequest, instruction]{ClientStream: stream}, err
}

// reopens reports whether a replica opens its stream again after this failure. Like a subscription, a replica waits out a denial
// or a full disk only if a member has accepted it before.
func reopens(failure *Error, wasAccepted bool) bool {
	if !wasAccepted {
		return failure.retryable()
	}
	// Newer checkpoints may replace one during its download. The next stream then offers another.
	isReplaced := failure.Reason == ErrNotFound && failure.Resource == ResourceCheckpoint
	return !failure.final() || isReplaced || isUnknownReplica(failure)
}

// isUnknownReplica reports whether the member has no stream of the replica, as after its restart.
func isUnknownReplica(failure *Error) bool {
	return failure.Reason == ErrNotFound && failure.Resource == ResourceMachine
}

// Report sends a report once.
func (l *ReplicaLink) Report(ctx context.Context, report *synodpb.ReportReplicaRequest) (*synodpb.ReportReplicaResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	report.Name, report.Replica = l.replica.Name, l.replica.ID
	response, err := l.client.machines.ReportReplica(ctx, report)
	if err != nil {
		return nil, failed(err)
	}
	return response, nil
}

// Sync returns the index that a linearizable query must wait for.
func (l *ReplicaLink) Sync(ctx context.Context) (uint64, error) {
	response, err := retry(ctx, l.client, l.syncOnce, &synodpb.SyncReplicaRequest{Name: l.replica.Name, Replica: l.replica.ID})
	if err != nil {
		return 0, err
	}
	l.client.NotBefore(response.GetIndex())
	return response.GetIndex(), nil
}

func (l *ReplicaLink) syncOnce(
	ctx context.Context, request *synodpb.SyncReplicaRequest, _ ...grpc.CallOption,
) (*synodpb.SyncReplicaResponse, error) {
	response, err := l.client.machines.SyncReplica(ctx, request)
	if err != nil && isUnknownReplica(failed(err)) {
		return nil, local(ErrUnavailable, "the replica is reconnecting to its member").about(ResourceMachine)
	}
	return response, err
}

// Admit waits until every live replica can apply a command with these options. Its error has the outcome [ErrNotAppended].
func (l *ReplicaLink) Admit(ctx context.Context, options []AppendOption) error {
	var set appendOptions
	if err := cmp.Or(applyOptions(&set, options), validTerms([]string{set.eventType}, set.tags)); err != nil {
		return err.with(ErrNotAppended)
	}
	request := &synodpb.AdmitCommandRequest{Name: l.replica.Name, Type: set.eventType, Tags: sortedSet(set.tags)}
	if _, err := retry(ctx, l.client, l.client.machines.AdmitCommand, request); err != nil {
		return failed(err).with(ErrNotAppended)
	}
	return nil
}

// Cancel ends an append as the cancellation of its context would. A proposal then needs no context of its own.
func (l *ReplicaLink) Cancel(pending *Pending) {
	if pending.interrupt != nil {
		pending.interrupt()
		return
	}
	l.client.appender.giveUp(pending, context.Canceled)
}
