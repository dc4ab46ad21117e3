package synod

import (
	"context"
	"iter"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"synod.dev/sdk/go/synodpb"
)

// Leadership reports whether the client's member leads.
type Leadership struct {
	// Leads: the application may act as the leader, under this epoch. It is false also while the member cannot be
	// reached.
	Leads bool
	// FencingEpoch is the newest leadership that the member has applied. In one log it only grows. Give it to [WithFence] with all that
	// the application appends as the leader.
	FencingEpoch uint64
	// Leader is the leader's id, 0 if it is not known.
	Leader uint64
	// Remote: the member serves this client through its client port, so the client never leads. It is false while the member
	// cannot be reached.
	Remote bool
}

// WatchRole iterates over the member's role, now and at each change, until the context ends. While the member cannot be
// reached, it does not lead. An error is the last element.
func (c *Client) WatchRole(ctx context.Context) iter.Seq2[Leadership, error] {
	return func(yield func(Leadership, error) bool) {
		if ctx == nil {
			yield(Leadership{}, nilArgument("ctx"))
			return
		}
		var last *Leadership
		err := c.roles(ctx, func(role Leadership) bool {
			// A member that has restarted has applied less at first.
			if last != nil && !role.Leads {
				role.FencingEpoch = max(role.FencingEpoch, last.FencingEpoch)
			}
			if last != nil && role == *last {
				return true
			}
			last = &role
			return yield(role, nil)
		})
		if err != nil {
			yield(Leadership{}, err)
		}
	}
}

// roles reports the role until report returns false or the watch fails.
func (c *Client) roles(ctx context.Context, report func(Leadership) bool) *Error {
	ctx, unlink := linked(ctx, c.ctx)
	defer unlink()
	delays, accepted := newBackoff(), false
	for {
		var failure *Error
		for role, err := range messages(ctx, c.cluster.WatchRole, &synodpb.WatchRoleRequest{}) {
			if failure = err; err != nil {
				break
			}
			delays, accepted = newBackoff(), true
			if !report(Leadership{
				Leads: role.GetLeads(), FencingEpoch: role.GetFencingEpoch(), Leader: role.GetLeader(), Remote: role.GetRemote(),
			}) {
				return nil
			}
		}
		if ctx.Err() != nil {
			return interrupted(ctx)
		}
		if failure != nil && (failure.final() || !accepted && !failure.retryable()) {
			return failure
		}
		if !report(Leadership{}) {
			return nil
		}
		if !sleep(ctx, delays.after(0)) {
			<-ctx.Done()
		}
	}
}

// Status is what a member knows of itself and its cluster.
type Status struct {
	// Member is its id, Name its pod's name.
	Member uint64
	Name   string
	// State is ACTIVE, JOINING, RECOVERING, QUARANTINED or another state.
	State string
	// Role is NONE, LEARNER, FOLLOWER, CANDIDATE or LEADER.
	Role string
	// Leader is the leader's id, 0 if it is not known.
	Leader uint64
	// FencingEpoch is the newest leadership that it has applied.
	FencingEpoch uint64
	// LastIndex is the last index that it has applied.
	LastIndex uint64
	// Ready: it can serve. Otherwise WhyNot says why.
	Ready  bool
	WhyNot string
	// Version is the program's.
	Version string
	// LogID is the id of its log, which may differ from the client's. It is empty if it belongs to no cluster.
	LogID string
	// Members are the cluster's, by id.
	Members []Member
}

// Member is a member of the cluster.
type Member struct {
	ID    uint64
	Name  string
	Voter bool
}

// Status returns what the member knows of itself and its cluster. It succeeds in every state, and for any log.
func (c *Client) Status(ctx context.Context) (Status, error) {
	var headers metadata.MD
	rpc := func(ctx context.Context, request *synodpb.StatusRequest, _ ...grpc.CallOption) (*synodpb.StatusResponse, error) {
		return c.cluster.Status(ctx, request, grpc.Header(&headers))
	}
	response, err := retry(ctx, c, rpc, &synodpb.StatusRequest{})
	if err != nil {
		return Status{}, err
	}
	status := Status{
		Member:       response.GetMember(),
		Name:         response.GetName(),
		State:        stateName(response.GetState()),
		Role:         strings.TrimPrefix(response.GetRole().String(), "ROLE_"),
		Leader:       response.GetLeader(),
		FencingEpoch: response.GetFencingEpoch(),
		LastIndex:    response.GetLastIndex(),
		Ready:        response.GetReady(),
		WhyNot:       response.GetReason(),
		Version:      response.GetVersion(),
		LogID:        logIDIn(headers),
	}
	for _, member := range response.GetConfiguration().GetMembers() {
		status.Members = append(status.Members, Member{ID: member.GetMember(), Name: member.GetName(), Voter: member.GetVoter()})
	}
	return status, nil
}
