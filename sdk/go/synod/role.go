package synod

import (
	"context"
	"errors"
	"io"
	"iter"
	"strings"

	"synod.dev/sdk/go/synodpb"
)

func isEnd(err error) bool { return errors.Is(err, io.EOF) }

// Leadership says whether the member that the client speaks to leads.
type Leadership struct {
	// Leads: the application may act as the one that leads, under this epoch. It is false also while the member cannot be
	// heard.
	Leads bool
	// FencingEpoch is the newest leadership that the member has applied. In one log it only grows. Give it to [WithFence] with all that
	// the application appends as the leader.
	FencingEpoch uint64
	// Leader is the member that leads, 0 if it is not known.
	Leader uint64
}

// WatchRole tells whether the member leads, now and whenever that changes, until the context ends. While the connection is
// broken the member does not lead. An error is the last thing that it gives.
func (c *Client) WatchRole(ctx context.Context) iter.Seq2[Leadership, error] {
	return func(yield func(Leadership, error) bool) {
		var last Leadership
		told := false
		// tell returns false if the caller has enough.
		tell := func(now Leadership) bool {
			// A member that has just started has applied less at first.
			// A leader keeps its own epoch: a lower one means that the log was replaced.
			if !now.Leads {
				now.FencingEpoch = max(now.FencingEpoch, last.FencingEpoch)
			}
			if told && now == last {
				return true
			}
			last, told = now, true
			return yield(now, nil)
		}
		pause := newPauses()
		for {
			stream, err := open(ctx, c.cluster.WatchRole, &synodpb.WatchRoleRequest{})
			for err == nil {
				var news *synodpb.WatchRoleResponse
				if news, err = stream.next(); err != nil || news == nil {
					break
				}
				pause = newPauses()
				if !tell(Leadership{Leads: news.GetLeads(), FencingEpoch: news.GetFencingEpoch(), Leader: news.GetLeader()}) {
					stream.close()
					return
				}
			}
			if stream != nil {
				stream.close()
			}
			if ctx.Err() != nil {
				yield(Leadership{}, interrupted(ctx.Err()))
				return
			}
			// A member that takes no part any more does not lead.
			if err != nil && !err.resumable() && err.Reason != ErrNotActive {
				yield(Leadership{}, err)
				return
			}
			if !tell(Leadership{}) {
				return
			}
			if !sleep(ctx, pause.after(0)) {
				<-ctx.Done()
			}
		}
	}
}

// Status is what a member knows of itself and its cluster.
type Status struct {
	// Member is its id, Name its pod's name.
	Member uint64
	Name   string
	// State says whether it takes part: ACTIVE, or why not.
	State string
	// Role is NONE, LEARNER, FOLLOWER, CANDIDATE or LEADER.
	Role string
	// Leader is the member that leads, 0 if it is not known.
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
	// Members are the cluster's, by id.
	Members []Member
}

// Member is a member of the cluster.
type Member struct {
	ID    uint64
	Name  string
	Voter bool
}

// Status returns what the member knows of itself and its cluster. It is answered in every state.
func (c *Client) Status(ctx context.Context) (Status, error) {
	answer, err := answered(ctx, c, c.cluster.Status, &synodpb.StatusRequest{})
	if err != nil {
		return Status{}, err
	}
	status := Status{
		Member:       answer.GetMember(),
		Name:         answer.GetName(),
		State:        stateName(answer.GetState()),
		Role:         strings.TrimPrefix(answer.GetRole().String(), "ROLE_"),
		Leader:       answer.GetLeader(),
		FencingEpoch: answer.GetFencingEpoch(),
		LastIndex:    answer.GetLastIndex(),
		Ready:        answer.GetReady(),
		WhyNot:       answer.GetReason(),
		Version:      answer.GetVersion(),
	}
	for _, member := range answer.GetConfiguration().GetMembers() {
		status.Members = append(status.Members, Member{ID: member.GetMember(), Name: member.GetName(), Voter: member.GetVoter()})
	}
	return status, nil
}
