// Package raftfsm runs the FSM of a program on github.com/hashicorp/raft on Synod's log, as it is.
//
//	r, err := raftfsm.NewRaft(raft.DefaultConfig(), fsm)
//	future := r.Apply(command, 10*time.Second)
//
// The methods of [Raft] are those of raft.Raft. What differs:
//
//   - Members, elections, disks and transports are Synod's. Of the configuration only SnapshotThreshold, SnapshotInterval and
//     NotifyCh mean something. The member is the one behind SYNOD_SOCKET.
//   - Apply works on every member, not only on the leader. It is appended exactly once, also if the leader changes meanwhile.
//   - The pods decide who is a member: AddVoter, AddNonvoter and RemoveServer change nothing, and fail unless it is so already.
//   - A server's ID and its address are both its pod's name. A program that looks for itself among the servers is started with
//     that name as both.
//   - A log has no Term.
//   - Observers, LeadershipTransfer and Restore are not there: delete these calls.
//   - NewRaft waits for a leader and restores the newest snapshot, or fails. If there is none, it first takes one of the FSM
//     as it is. A later failure or a panic of the FSM stops the FSM, and not the program: see [Raft.Done].
//   - A command that may be in the log at a shutdown fails with raft.ErrLeadershipLost, not raft.ErrRaftShutdown.
package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

// ErrMembers is the error of changes of the cluster's members.
var ErrMembers = errors.New("the members are the cluster's pods: change the replicas of its PaxosCluster")

// Raft replicates an FSM.
type Raft struct {
	client  *synod.Client
	replica *machine.Replica[any]
	// owned: the client is closed with the replica.
	owned bool
	ended sync.WaitGroup

	state    atomic.Uint32
	epoch    atomic.Uint64
	leaderCh chan bool
	notify   chan<- bool
}

// NewRaft starts to apply the log of the member behind SYNOD_SOCKET to the FSM.
func NewRaft(config *raft.Config, fsm raft.FSM) (*Raft, error) {
	client, err := synod.NewClient()
	if err != nil {
		return nil, err
	}
	r, err := NewRaftWith(client, config, fsm)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	r.owned = true
	return r, nil
}

// NewRaftWith starts to apply the log of the client's member to the FSM.
func NewRaftWith(client *synod.Client, config *raft.Config, fsm raft.FSM) (*Raft, error) {
	if config == nil || fsm == nil {
		return nil, fmt.Errorf("raftfsm: %w: config and fsm must not be nil", synod.ErrInvalidArgument)
	}
	replica, err := machine.Start(context.Background(), client, adapter{fsm},
		machine.CheckpointEvery(config.SnapshotThreshold), machine.CheckpointInterval(config.SnapshotInterval))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &Raft{client: client, replica: replica, leaderCh: make(chan bool, 1), notify: config.NotifyCh}
	r.state.Store(uint32(raft.Follower))
	r.ended.Go(func() { r.watch(ctx) })
	r.ended.Go(func() {
		<-r.replica.Done()
		cancel()
	})
	return r, nil
}

// watch tracks whether the member leads. When the context ends it does not.
func (r *Raft) watch(ctx context.Context) {
	for {
		for role, err := range r.client.WatchRole(ctx) {
			r.epoch.Store(max(r.epoch.Load(), role.FencingEpoch))
			r.lead(ctx, err == nil && role.Leads)
		}
		// The member may have had too many subscribers. A permanent error stops the replica, and with it the context.
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return
		}
	}
}

func (r *Raft) lead(ctx context.Context, leads bool) {
	state := raft.Follower
	if leads {
		state = raft.Leader
	}
	if raft.RaftState(r.state.Swap(uint32(state))) == state {
		return
	}
	// The newest state replaces one that was not taken.
	select {
	case <-r.leaderCh:
	default:
	}
	r.leaderCh <- leads
	if r.notify != nil {
		select {
		case r.notify <- leads:
		case <-ctx.Done():
			// At the end a reader that is there is notified.
			select {
			case r.notify <- leads:
			default:
			}
		}
	}
}

// Done returns a channel that is closed when the FSM gets no more commands: after Shutdown, or because it cannot continue, as
// after a panic in Apply or a restore of the log. End the program then; a new one begins with the newest snapshot.
func (r *Raft) Done() <-chan struct{} { return r.replica.Done() }

// Err says why the FSM gets no more commands, nil after Shutdown. Call it after Done is closed.
func (r *Raft) Err() error { return r.replica.Err() }

// State returns raft.Leader if the member leads, otherwise raft.Follower, and raft.Shutdown when Done is closed.
func (r *Raft) State() raft.RaftState {
	select {
	case <-r.replica.Done():
		return raft.Shutdown
	default:
		return raft.RaftState(r.state.Load())
	}
}

// LeaderCh gives true when the member begins to lead, and false when it ends. Only the newest is kept.
func (r *Raft) LeaderCh() <-chan bool { return r.leaderCh }

// Leader returns the leader's name, empty if it is not known.
func (r *Raft) Leader() raft.ServerAddress {
	address, _ := r.LeaderWithID()
	return address
}

// LeaderWithID asks the member who leads, and returns that name twice, empty if it is not known.
func (r *Raft) LeaderWithID() (raft.ServerAddress, raft.ServerID) {
	ctx, cancel := bounded(time.Second)
	defer cancel()
	status, err := r.client.Status(ctx)
	if err != nil || status.Leader == 0 {
		return "", ""
	}
	for _, member := range status.Members {
		if member.ID == status.Leader {
			return raft.ServerAddress(member.Name), raft.ServerID(member.Name)
		}
	}
	return "", ""
}

// bounded is a context with raft's timeout; 0 takes the client's.
func bounded(timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout == 0 {
		return context.WithCancel(context.Background())
	}
	return context.WithTimeout(context.Background(), timeout)
}

// Apply appends a command, and its future has what the FSM's Apply returned for it on this member. Commands are applied in
// the order of these calls. The timeout bounds the whole, not only its beginning.
func (r *Raft) Apply(command []byte, timeout time.Duration) raft.ApplyFuture {
	ctx, cancel := bounded(timeout)
	pending := r.replica.Submit(ctx, command)
	future := newFuture()
	go func() {
		defer cancel()
		response, err := pending.Wait()
		future.finish(pending.Index(), response, raftError(err))
	}()
	return future
}

// raftError adds the error that raft has for the same.
func raftError(err error) error {
	switch {
	// The command may be in the log, so it must not fail like one that came after the shutdown.
	case errors.Is(err, synod.ErrOutcomeUnknown), errors.Is(err, machine.ErrResultUnknown) && errors.Is(err, synod.ErrClosed):
		return fmt.Errorf("%w: %w", raft.ErrLeadershipLost, err)
	case errors.Is(err, synod.ErrClosed):
		return fmt.Errorf("%w: %w", raft.ErrRaftShutdown, err)
	case errors.Is(err, synod.ErrNotAppended) && errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%w: %w", raft.ErrEnqueueTimeout, err)
	}
	return err
}

// run makes a future of work.
func run(timeout time.Duration, work func(context.Context, *future) error) *future {
	future := newFuture()
	go func() {
		ctx, cancel := bounded(timeout)
		defer cancel()
		err := work(ctx, future)
		future.finish(future.index, nil, err)
	}()
	return future
}

// Barrier's future is done when everything is applied here that was acknowledged before the call, anywhere.
func (r *Raft) Barrier(timeout time.Duration) raft.Future {
	return run(timeout, func(ctx context.Context, _ *future) error { return r.replica.Query(ctx, func() {}) })
}

// VerifyLeader's future has raft.ErrNotLeader unless the member leads still.
func (r *Raft) VerifyLeader() raft.Future {
	return run(0, func(ctx context.Context, _ *future) error {
		// A quorum is asked. If another member leads by now, this one has heard it with the response.
		if _, err := r.client.Tail(ctx, synod.Linearizable); err != nil {
			return err
		}
		status, err := r.client.Status(ctx)
		if err == nil && status.Role != "LEADER" {
			return raft.ErrNotLeader
		}
		return err
	})
}

// Snapshot saves a checkpoint now.
func (r *Raft) Snapshot() raft.SnapshotFuture {
	return run(0, func(ctx context.Context, future *future) error {
		saved, err := r.replica.Checkpoint(ctx)
		future.index, future.client = saved.Index, r.client
		return err
	})
}

// GetConfiguration has the cluster's members.
func (r *Raft) GetConfiguration() raft.ConfigurationFuture {
	return run(0, func(ctx context.Context, future *future) error {
		status, err := r.client.Status(ctx)
		for _, member := range status.Members {
			server := raft.Server{ID: raft.ServerID(member.Name), Address: raft.ServerAddress(member.Name)}
			if !member.Voter {
				server.Suffrage = raft.Nonvoter
			}
			future.configuration.Servers = append(future.configuration.Servers, server)
		}
		return err
	})
}

// BootstrapCluster fails with raft.ErrCantBootstrap, as on every cluster that exists.
func (r *Raft) BootstrapCluster(raft.Configuration) raft.Future {
	return done(raft.ErrCantBootstrap)
}

// AddVoter succeeds if the server is a member already, and fails with [ErrMembers] otherwise.
func (r *Raft) AddVoter(id raft.ServerID, _ raft.ServerAddress, _ uint64, _ time.Duration) raft.IndexFuture {
	return r.is(id, true)
}

// AddNonvoter is AddVoter: the cluster lets a new member vote when it has the log.
func (r *Raft) AddNonvoter(id raft.ServerID, _ raft.ServerAddress, _ uint64, _ time.Duration) raft.IndexFuture {
	return r.is(id, true)
}

// RemoveServer succeeds if the server is no member, and fails with [ErrMembers] otherwise.
func (r *Raft) RemoveServer(id raft.ServerID, _ uint64, _ time.Duration) raft.IndexFuture {
	return r.is(id, false)
}

func (r *Raft) is(id raft.ServerID, member bool) raft.IndexFuture {
	return run(0, func(ctx context.Context, _ *future) error {
		status, err := r.client.Status(ctx)
		if err != nil {
			return err
		}
		found := false
		for _, one := range status.Members {
			found = found || one.Name == string(id)
		}
		if found != member {
			return ErrMembers
		}
		return nil
	})
}

// AppliedIndex returns the last index that is applied to the FSM.
func (r *Raft) AppliedIndex() uint64 { return r.replica.Applied() }

// LastIndex asks the member for the last index that it can apply here.
func (r *Raft) LastIndex() uint64 {
	ctx, cancel := bounded(time.Second)
	defer cancel()
	// A member that does not respond has nothing more to apply.
	status, _ := r.client.Status(ctx)
	return max(status.LastIndex, r.AppliedIndex())
}

// CommitIndex is LastIndex: a member shows an entry when a majority has it.
func (r *Raft) CommitIndex() uint64 { return r.LastIndex() }

// CurrentTerm is Synod's fencing epoch, which grows with each leader.
func (r *Raft) CurrentTerm() uint64 { return r.epoch.Load() }

// Stats returns the state, the term and the indexes by raft's names.
func (r *Raft) Stats() map[string]string {
	number := func(value uint64) string { return strconv.FormatUint(value, 10) }
	last := number(r.LastIndex())
	return map[string]string{
		"state":          r.State().String(),
		"term":           number(r.CurrentTerm()),
		"last_log_index": last,
		"commit_index":   last,
		"applied_index":  number(r.AppliedIndex()),
	}
}

// Shutdown stops to apply entries.
func (r *Raft) Shutdown() raft.Future {
	return run(0, func(context.Context, *future) error {
		err := r.replica.Close()
		r.ended.Wait()
		if r.owned {
			err = errors.Join(err, r.client.Close())
		}
		return err
	})
}

// adapter makes a machine of an FSM.
type adapter struct{ fsm raft.FSM }

func (a adapter) Apply(entry synod.Entry) (any, error) {
	return a.fsm.Apply(&raft.Log{Index: entry.Index, Type: raft.LogCommand, Data: entry.Payload, AppendedAt: entry.Time}), nil
}

func (a adapter) Snapshot() (io.WriterTo, error) {
	snapshot, err := a.fsm.Snapshot()
	// As in raft, a snapshot that fails is retried. An error here would stop the replica.
	return snapshotWriter{snapshot, err}, nil
}

func (a adapter) Restore(state io.Reader) error { return a.fsm.Restore(io.NopCloser(state)) }

// snapshotWriter writes an FSM's snapshot.
type snapshotWriter struct {
	snapshot raft.FSMSnapshot
	err      error
}

func (w snapshotWriter) WriteTo(target io.Writer) (int64, error) {
	if w.err != nil {
		return 0, w.err
	}
	defer w.snapshot.Release()
	sink := &sink{target: target}
	err := w.snapshot.Persist(sink)
	if err == nil && sink.cancelled {
		err = errors.New("the FSM cancelled its snapshot")
	}
	return sink.count, err
}

type sink struct {
	target    io.Writer
	count     int64
	cancelled bool
}

func (s *sink) Write(part []byte) (int, error) {
	count, err := s.target.Write(part)
	s.count += int64(count)
	return count, err
}

func (s *sink) Close() error  { return nil }
func (s *sink) ID() string    { return "synod" }
func (s *sink) Cancel() error { s.cancelled = true; return nil }
