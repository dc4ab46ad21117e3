package machine_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

// account adds up the amounts of its commands, and counts any other input as 1,000. Its other fields make it another release.
type account struct {
	balance int
	// fee is taken from every amount.
	fee int
	// skips is an amount that this release takes for invalid.
	skips string
	// writes is put before a snapshot, and reads is accepted there.
	writes, reads string
}

func (a *account) Apply(entry synod.Entry) (int, error) {
	if a.skips != "" && entry.Text() == a.skips {
		return 0, machine.ErrInvalidEntry
	}
	amount, err := strconv.Atoi(cmp.Or(entry.Text(), "1000"))
	a.balance += amount - a.fee
	return a.balance, err
}

func (a *account) Digest() ([]byte, error) { return fmt.Append(nil, a.balance), nil }

func (a *account) Snapshot() (io.WriterTo, error) {
	return bytes.NewReader(fmt.Append([]byte(a.writes), a.balance)), nil
}

func (a *account) Restore(state io.Reader) error {
	whole, err := io.ReadAll(state)
	if err == nil {
		a.balance, err = strconv.Atoi(strings.TrimPrefix(string(whole), a.reads))
	}
	return err
}

var deposit, bonus = synod.WithType("deposit"), synod.WithType("bonus")

// release returns the options of an account that knows deposits and the further types.
func release(name string, types ...string) []machine.Option {
	query := synod.Types(append(types, "deposit")...)
	return []machine.Option{machine.CheckpointName("account"), machine.Release(name), machine.Follow(query)}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func within(t *testing.T, timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("still not true: %s", what)
		}
	}
}

func awaitStop(t *testing.T, replica *machine.Replica[int]) error {
	t.Helper()
	select {
	case <-replica.Done():
	case <-time.After(time.Minute):
		t.Fatal("the replica has not stopped")
	}
	return replica.Err()
}

func startCurrent(t *testing.T, client *synod.Client, m machine.Machine[int], options ...machine.Option) *machine.Replica[int] {
	t.Helper()
	replica := start(t, client, m, options...)
	if err := replica.WaitUntilCurrent(within(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
	return replica
}

func wantBalance(t *testing.T, replica *machine.Replica[int], state *account, want int) {
	t.Helper()
	var balance int
	if err := replica.Query(t.Context(), func() { balance = state.balance }); err != nil || balance != want {
		t.Errorf("the balance is %d, not %d: %v", balance, want, err)
	}
}

func TestMachineGetsOnlyTheTombstonesThatConcernIt(t *testing.T) {
	client, ctx, state := synodtest.Start(t, 1).Client(0), t.Context(), &account{}
	replica := start(t, client, state, append(release("1"), machine.Tombstones("customer"))...)
	must(replica.Propose(ctx, []byte("1"), deposit, synod.WithTags("user:1")))
	for _, step := range []struct {
		stream  string
		balance int
	}{{"order:1", 1}, {"user:1", 1001}, {"customer:1", 2001}} {
		must(client.Stream(step.stream).Append(ctx, nil))
		must(client.Stream(step.stream).Erase(ctx))
		wantBalance(t, replica, state, step.balance)
	}
}

func TestReplicaThatReturnsAfterAPurgeHasTheSameState(t *testing.T) {
	cluster, ctx := synodtest.Start(t, 1), t.Context()
	client, stayed, stored := cluster.Client(0), &account{}, &account{}
	running := start(t, client, stayed, append(release("1"), machine.CheckpointEvery(1))...)
	away := start(t, client, stored, release("1")...)
	must(away.Propose(ctx, []byte("1"), deposit))
	_ = away.Close()
	position := machine.ResumeAfter(synod.Position{LogID: must(client.LogID(ctx)), Index: away.Applied()})
	must(client.Stream("cart:1").Append(ctx, nil))
	must(client.Stream("cart:1").Delete(ctx))
	must(running.Propose(ctx, []byte("1"), deposit))
	eventually(t, "the last command is in a checkpoint", func() bool { return running.CheckpointIndex() >= 4 })
	dataDir := filepath.Join(filepath.Dir(cluster.Sockets[0]), "dev-0")
	must(exec.CommandContext(ctx, cmp.Or(os.Getenv("SYNOD"), "synod"), "admin", "purge", "--data-dir", dataDir).Output())

	back := start(t, client, stored, append(release("1"), position)...)
	must(back.Propose(ctx, []byte("1"), deposit))
	wantBalance(t, back, stored, 3)
	wantBalance(t, running, stayed, 3)
}

func TestNewCommandWaitsForTheOldReleaseAndKeepsItsPlace(t *testing.T) {
	client, ctx := synodtest.Start(t, 1).Client(0), t.Context()
	old := startCurrent(t, client, &account{}, release("1")...)
	next := startCurrent(t, client, &account{}, release("2", "bonus")...)
	_, err := next.Propose(within(t, time.Second), []byte("7"), bonus)
	if !errors.Is(err, synod.ErrNotAppended) || !errors.Is(err, synod.ResourceMachine) || !strings.Contains(err.Error(), "dev-0") {
		t.Errorf("beside the old release: %v", err)
	}

	waiting := next.Submit(ctx, []byte("50"), bonus)
	abandoned := next.Submit(within(t, 100*time.Millisecond), []byte("7"), deposit)
	later := next.Submit(ctx, []byte("1"), deposit)
	if _, err := abandoned.Wait(); !errors.Is(err, synod.ErrNotAppended) {
		t.Errorf("a proposal whose deadline passed in the line: %v", err)
	}
	_ = old.Close()
	if first, second := must(waiting.Wait()), must(later.Wait()); first != 50 || second != 51 {
		t.Errorf("the balances were %d and %d", first, second)
	}
}

func TestCloseCancelsAProposalThatWaitsForItsAdmission(t *testing.T) {
	client := synodtest.Start(t, 1).Client(0)
	startCurrent(t, client, &account{}, release("1")...)
	next := startCurrent(t, client, &account{}, release("2", "bonus")...)
	all := []*machine.Pending[int]{next.Submit(t.Context(), []byte("1"), bonus), next.Submit(t.Context(), []byte("1"), deposit)}
	_ = next.Close()
	for _, pending := range all {
		if _, err := pending.Wait(); !errors.Is(err, synod.ErrClosed) || !errors.Is(err, synod.ErrNotAppended) {
			t.Errorf("a proposal in the line: %v", err)
		}
	}
}

func TestReplicaThatSkipsWhatAnotherAppliedStops(t *testing.T) {
	client, state := synodtest.Start(t, 1).Client(0), &account{}
	old := startCurrent(t, client, &account{skips: "50"}, release("1")...)
	next := startCurrent(t, client, state, release("2")...)
	must(next.Propose(t.Context(), []byte("50"), deposit))
	err := awaitStop(t, old)
	if failure, ok := errors.AsType[*synod.Error](err); !ok || failure.Reason != synod.ErrDiverged || failure.Conflict != 1 {
		t.Errorf("the old release stopped with %v", err)
	}
	wantBalance(t, next, state, 50)
}

func TestReleaseWithAnotherDigestStops(t *testing.T) {
	client, state := synodtest.Start(t, 1).Client(0), &account{}
	old := startCurrent(t, client, state, release("1")...)
	next := startCurrent(t, client, &account{fee: 1}, release("2")...)
	must(old.Propose(t.Context(), []byte("50"), deposit))
	if err := awaitStop(t, next); !errors.Is(err, synod.ErrDiverged) {
		t.Errorf("the new release stopped with %v", err)
	}
	if _, err := machine.Start(t.Context(), client, &account{fee: 1}, release("2")...); !errors.Is(err, synod.ErrDiverged) {
		t.Errorf("its next start: %v", err)
	}
	wantBalance(t, old, state, 50)
}

func TestReleaseThatCannotReadItsSnapshotDoesNotStart(t *testing.T) {
	client, state := synodtest.Start(t, 1).Client(0), &account{}
	old := startCurrent(t, client, state, release("1")...)
	must(old.Propose(t.Context(), []byte("50"), deposit))
	_, err := machine.Start(t.Context(), client, &account{writes: "#"}, release("2")...)
	if !errors.Is(err, machine.ErrMachineFailed) || !errors.Is(err, strconv.ErrSyntax) {
		t.Errorf("the start gave %v", err)
	}
	wantBalance(t, old, state, 50)
}

func TestRollbackRestoresAnOlderCheckpoint(t *testing.T) {
	client, state := synodtest.Start(t, 1).Client(0), &account{}
	_ = startCurrent(t, client, &account{}, release("1")...).Close()
	next := startCurrent(t, client, &account{writes: "#", reads: "#"}, append(release("2"), machine.CheckpointEvery(1))...)
	must(next.Propose(t.Context(), []byte("50"), deposit))
	eventually(t, "the new format is saved", func() bool { return next.CheckpointIndex() == 1 })
	_ = next.Close()
	wantBalance(t, start(t, client, state, release("1")...), state, 50)
}

func TestManualCheckpointOfAMachineWithAQuery(t *testing.T) {
	client, ctx := synodtest.Start(t, 1).Client(0), t.Context()
	replica := start(t, client, &account{}, release("1")...)
	must(client.Stream("cart:1").Append(ctx, nil))
	must(client.Stream("cart:1").Erase(ctx))
	must(replica.Propose(ctx, []byte("50"), deposit))
	if saved, err := replica.Checkpoint(ctx); err != nil || saved.Index < 3 {
		t.Errorf("it saved %v: %v", saved, err)
	}
}
