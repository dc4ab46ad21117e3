package raftfsm_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/raftfsm"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

// list is an FSM as programs on hashicorp/raft have them: a list of all commands.
type list struct {
	mu    sync.Mutex
	lines []string
}

func (l *list) Apply(log *raft.Log) any {
	l.mu.Lock()
	defer l.mu.Unlock()
	if string(log.Data) == "fail" {
		return errors.New("as asked")
	}
	l.lines = append(l.lines, string(log.Data))
	return len(l.lines)
}

func (l *list) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.lines)
}

func (l *list) Snapshot() (raft.FSMSnapshot, error) { return &snapshot{lines: l.all()}, nil }

func (l *list) Restore(state io.ReadCloser) error {
	defer state.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = nil
	return json.NewDecoder(state).Decode(&l.lines)
}

type snapshot struct{ lines []string }

func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if err := json.NewEncoder(sink).Encode(s.lines); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (s *snapshot) Release() {}

// leading waits until a member has heard that it leads.
func leading(t *testing.T, r *raftfsm.Raft) {
	t.Helper()
	for r.State() != raft.Leader {
		select {
		case <-r.LeaderCh():
		case <-time.After(time.Minute):
			t.Fatal("it does not hear that it leads")
		}
	}
}

func start(t *testing.T, client *synod.Client, config *raft.Config, fsm raft.FSM) *raftfsm.Raft {
	t.Helper()
	r, err := raftfsm.NewRaftWith(client, config, fsm)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func check(t *testing.T, future raft.Future) {
	t.Helper()
	if err := future.Error(); err != nil {
		t.Fatal(err)
	}
}

// An FSM has each command once and in order on every member, across a killed leader and from a snapshot.
func TestAcrossAKilledLeader(t *testing.T) {
	cluster := synodtest.Start(t, 3)
	config := raft.DefaultConfig()
	machines, rafts := make([]*list, 3), make([]*raftfsm.Raft, 3)
	for member := range rafts {
		machines[member] = &list{}
		rafts[member] = start(t, cluster.Client(member), config, machines[member])
		defer func() { check(t, rafts[member].Shutdown()) }()
	}
	leader := cluster.Leader()
	leading(t, rafts[leader])
	if name, id := rafts[leader].LeaderWithID(); string(name) != fmt.Sprintf("dev-%d", leader) || string(id) != string(name) {
		t.Errorf("dev-%d leads, not %s", leader, name)
	}

	writer := rafts[(leader+1)%3]
	var futures []raft.ApplyFuture
	var wanted []string
	for number := range 400 {
		if number == 200 {
			cluster.Kill(leader)
		}
		wanted = append(wanted, fmt.Sprint("command ", number))
		futures = append(futures, writer.Apply([]byte(wanted[number]), time.Minute))
	}
	for number, future := range futures {
		check(t, future)
		if future.Response() != number+1 {
			t.Fatalf("command %d: the FSM returned %v", number, future.Response())
		}
	}

	failed := writer.Apply([]byte("fail"), time.Minute)
	check(t, failed)
	if err, ok := failed.Response().(error); !ok || err.Error() != "as asked" {
		t.Errorf("the FSM's error is its response: %v", failed.Response())
	}

	saved := writer.Snapshot()
	check(t, saved)
	meta, state, err := saved.Open()
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	if err := json.NewDecoder(state).Decode(&lines); err != nil || !slices.Equal(lines, wanted) {
		t.Errorf("the snapshot has %d lines: %v", len(lines), err)
	}
	_ = state.Close()
	if meta.Index != failed.Index() {
		t.Errorf("the snapshot is at %d, not %d", meta.Index, failed.Index())
	}

	// A new replica begins with the snapshot.
	cluster.Restart(leader)
	fresh := &list{}
	late := start(t, cluster.Client(leader), config, fresh)
	defer func() { check(t, late.Shutdown()) }()
	for member, r := range append(rafts, late) {
		check(t, r.Barrier(time.Minute))
		if got := append(machines, fresh)[member].all(); !slices.Equal(got, wanted) {
			t.Errorf("replica %d has %d lines", member, len(got))
		}
	}
}

// broken is an FSM that cannot restore a snapshot.
type broken struct{ list }

func (b *broken) Restore(io.ReadCloser) error { return errors.New("as asked") }

// panicking is an FSM that cannot apply a command.
type panicking struct{ list }

func (p *panicking) Apply(*raft.Log) any { panic("as asked") }

// A program whose FSM fails gets the error, and no longer leads.
func TestFailedFSM(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	first := start(t, cluster.Client(0), raft.DefaultConfig(), &list{})
	defer func() { check(t, first.Shutdown()) }()
	check(t, first.Apply([]byte("command"), time.Minute))
	check(t, first.Snapshot())
	if _, err := raftfsm.NewRaftWith(cluster.Client(0), raft.DefaultConfig(), &broken{}); !errors.Is(err, machine.ErrMachineFailed) {
		t.Errorf("a snapshot that cannot be restored: %v", err)
	}

	config, notified := raft.DefaultConfig(), make(chan bool, 2)
	config.NotifyCh = notified
	second := start(t, cluster.Client(0), config, &panicking{})
	<-notified
	check(t, first.Apply([]byte("command"), time.Minute))
	select {
	case <-second.Done():
	case <-time.After(time.Minute):
		t.Fatal("it does not end")
	}
	if err := second.Err(); err == nil || !strings.Contains(err.Error(), "as asked") {
		t.Errorf("it ended with %v", err)
	}
	if state := second.State(); state != raft.Shutdown {
		t.Errorf("it is a %s", state)
	}
	check(t, second.Shutdown())
	select {
	case leads := <-notified:
		if leads {
			t.Error("it leads again")
		}
	default:
		t.Error("it was not notified that it leads no more")
	}
}

// Members are the pods: a program's own changes of them succeed only if nothing is to be changed.
func TestMembers(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	r := start(t, cluster.Client(0), raft.DefaultConfig(), &list{})
	defer func() { check(t, r.Shutdown()) }()
	cluster.Leader()
	configuration := r.GetConfiguration()
	check(t, configuration)
	if servers := configuration.Configuration().Servers; len(servers) != 1 || servers[0].ID != "dev-0" {
		t.Errorf("the servers are %v", servers)
	}
	check(t, r.AddVoter("dev-0", "anywhere", 0, 0))
	check(t, r.AddNonvoter("dev-0", "anywhere", 0, 0))
	check(t, r.RemoveServer("dev-1", 0, 0))
	check(t, r.VerifyLeader())
	if err := r.AddVoter("dev-1", "anywhere", 0, 0).Error(); !errors.Is(err, raftfsm.ErrMembers) {
		t.Errorf("a server was added: %v", err)
	}
	if err := r.BootstrapCluster(raft.Configuration{}).Error(); err != raft.ErrCantBootstrap {
		t.Errorf("the cluster was bootstrapped: %v", err)
	}
}

// A program that waits until everything is applied sees the indexes meet.
func TestStats(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	r := start(t, cluster.Client(0), raft.DefaultConfig(), &list{})
	defer func() { check(t, r.Shutdown()) }()
	leading(t, r)
	applied := r.Apply([]byte("command"), time.Minute)
	check(t, applied)
	last := fmt.Sprint(applied.Index())
	wanted := map[string]string{
		"state": "Leader", "term": fmt.Sprint(r.CurrentTerm()), "last_log_index": last, "commit_index": last, "applied_index": last,
	}
	if stats := r.Stats(); !maps.Equal(stats, wanted) {
		t.Errorf("it is %v, not %v", stats, wanted)
	}
	if r.CurrentTerm() == 0 || r.CommitIndex() != r.AppliedIndex() {
		t.Errorf("term %d, committed %d, applied %d", r.CurrentTerm(), r.CommitIndex(), r.AppliedIndex())
	}
}

// blocked is an FSM whose Apply reports that it runs, and then waits.
type blocked struct {
	list
	gate chan struct{}
}

func (b *blocked) Apply(*raft.Log) any { b.gate <- struct{}{}; <-b.gate; return nil }

// A command that may be in the log does not fail like one that came after the shutdown.
func TestCommandInFlightAtClose(t *testing.T) {
	client, fsm := synodtest.Start(t, 1).Client(0), &blocked{gate: make(chan struct{})}
	r := start(t, client, raft.DefaultConfig(), fsm)
	r.Apply(nil, time.Minute)
	<-fsm.gate
	inFlight := r.Apply(nil, time.Minute)
	_ = client.Close()
	if err := r.Apply(nil, time.Minute).Error(); !errors.Is(err, raft.ErrRaftShutdown) {
		t.Errorf("a later command: %v", err)
	}
	if err := inFlight.Error(); !errors.Is(err, raft.ErrLeadershipLost) || inFlight.Index() != 2 {
		t.Errorf("the command in flight has index %d: %v", inFlight.Index(), err)
	}
	close(fsm.gate)
	check(t, r.Shutdown())
}
