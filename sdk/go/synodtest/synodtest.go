// Package synodtest runs a whole cluster for tests, and injects faults. It needs the program `synod`: the environment variable
// SYNOD names it, or it is on the PATH.
//
//	cluster := synodtest.Start(t, 3)
//	client := cluster.Client(0)
//	cluster.Kill(cluster.Leader())
package synodtest

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"synod.dev/sdk/go/synod"
)

// timeout bounds the waits for the cluster.
const timeout = time.Minute

// Cluster is a running cluster: a process for each member, each with a socket.
type Cluster struct {
	// Sockets are the members' sockets, by their numbers from 0.
	Sockets []string

	t       testing.TB
	program string
	dir     string
	process *os.Process
	ended   chan struct{}
}

// Option is a setting of a cluster.
type Option func(*exec.Cmd)

// WithRetention sets spec.retention of a PaxosCluster, as YAML or JSON.
func WithRetention(retention string) Option {
	return func(command *exec.Cmd) {
		command.Args, command.Stdin = append(command.Args, "--retention=-"), strings.NewReader(retention)
	}
}

// WithArgs passes more options to `synod dev`.
func WithArgs(args ...string) Option {
	return func(command *exec.Cmd) { command.Args = append(command.Args, args...) }
}

// Start starts a cluster that ends with the test. A fault that fails fails the test. With one member it is fast enough for a
// log in each test.
func Start(t testing.TB, replicas int, options ...Option) *Cluster {
	t.Helper()
	cluster, err := Run(replicas, options...)
	if err != nil {
		t.Fatal(err)
	}
	cluster.t = t
	t.Cleanup(func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	return cluster
}

// Run starts a cluster outside a test. Close it. A fault that fails panics.
func Run(replicas int, options ...Option) (*Cluster, error) {
	program, err := exec.LookPath(cmp.Or(os.Getenv("SYNOD"), "synod"))
	if err != nil {
		return nil, fmt.Errorf("synodtest: name the program synod in $SYNOD, or put it on the PATH: %w", err)
	}
	// A socket's path must be short, and a test's own folder may not be.
	dir, err := os.MkdirTemp("", "synod")
	if err != nil {
		return nil, fmt.Errorf("synodtest: %w", err)
	}
	cluster := &Cluster{program: program, dir: dir, ended: make(chan struct{})}
	if err := cluster.start(replicas, options); err != nil {
		return nil, errors.Join(fmt.Errorf("synodtest: %w", err), cluster.Close())
	}
	return cluster, nil
}

func (c *Cluster) start(replicas int, options []Option) error {
	command := exec.Command(c.program, "dev", "--replicas", strconv.Itoa(replicas), "--dir", c.dir)
	for _, option := range options {
		option(command)
	}
	command.Stderr = os.Stderr
	// The cluster ends with this program, also if that is killed.
	command.Env = append(command.Environ(), "SYNOD_DEV_EXIT_WITH_PARENT=true")
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	output, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	if err := command.Start(); err != nil {
		return err
	}
	go func() {
		defer close(c.ended)
		// How it ended does not matter: Close asked for it, or its requests have failed.
		_ = command.Wait()
	}()
	c.process = command.Process
	lines := bufio.NewScanner(output)
	for len(c.Sockets) < replicas && lines.Scan() {
		if line := strings.TrimSpace(lines.Text()); strings.HasPrefix(line, c.dir) && strings.HasSuffix(line, ".sock") {
			c.Sockets = append(c.Sockets, line)
		}
	}
	if len(c.Sockets) < replicas {
		return errors.New("the cluster did not start")
	}
	go func() { _, _ = io.Copy(io.Discard, output) }()
	return nil
}

// Close ends the cluster and deletes its data.
func (c *Cluster) Close() error {
	if c.process != nil {
		if err := c.process.Signal(os.Interrupt); err == nil {
			select {
			case <-c.ended:
			case <-time.After(timeout):
				_ = c.process.Kill()
				<-c.ended
			}
		}
	}
	return os.RemoveAll(c.dir)
}

// Client returns a client of a member, which is closed with the test.
func (c *Cluster) Client(member int, options ...synod.Option) *synod.Client {
	client, err := synod.NewClient(append([]synod.Option{synod.WithSocket(c.Sockets[member])}, options...)...)
	if err != nil {
		c.fail(err)
	}
	if c.t != nil {
		c.t.Cleanup(func() { _ = client.Close() })
	}
	return client
}

// AdvanceTime advances the log's time, by whole milliseconds: timers and schedules become due, leases and locks expire, and
// entries age. The clock of this process does not change. It needs a quorum, and no member may be paused.
func (c *Cluster) AdvanceTime(by time.Duration) {
	c.dev("advance-time", strconv.FormatInt(by.Milliseconds(), 10)+"ms")
}

// Kill kills a member, as if its machine lost power.
func (c *Cluster) Kill(member int) { c.fault("kill", member) }

// Restart starts a member that was killed.
func (c *Cluster) Restart(member int) { c.fault("start", member) }

// Scale adds members, or removes those with the highest numbers, and waits until the change is in force. It replaces
// Sockets, so do not call it concurrently with Client or Leader.
func (c *Cluster) Scale(replicas int) {
	c.dev("scale", strconv.Itoa(replicas))
	c.Sockets = make([]string, replicas)
	for member := range replicas {
		c.Sockets[member] = filepath.Join(c.dir, fmt.Sprintf("dev-%d.sock", member))
	}
}

// Wipe kills a member, deletes its data, and waits until its replacement votes. The others must be a quorum.
func (c *Cluster) Wipe(member int) { c.fault("wipe", member) }

// Pause stops a member: it does nothing until Resume.
func (c *Cluster) Pause(member int) { c.fault("pause", member) }

// Resume lets a paused member continue.
func (c *Cluster) Resume(member int) { c.fault("resume", member) }

// Cut cuts a member's links to all others.
func (c *Cluster) Cut(member int) { c.fault("cut", member) }

// Heal restores a member's links: neither cut nor slow.
func (c *Cluster) Heal(member int) { c.fault("heal", member) }

// Slow delays everything on a member's links.
func (c *Cluster) Slow(member int, delay time.Duration) {
	c.fault("slow", member, "--by", strconv.FormatInt(delay.Milliseconds(), 10)+"ms")
}

// Backup saves the log for Restore. All members restart.
func (c *Cluster) Backup() { c.dev("backup") }

// Restore replaces the log with the last backup, under a new log id. All members restart.
func (c *Cluster) Restore() { c.dev("restore") }

// Leader waits until a member leads, and returns its number.
func (c *Cluster) Leader() int {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for ctx.Err() == nil {
		leader, epoch := -1, uint64(0)
		for _, member := range c.running() {
			if status, err := c.status(ctx, member); err == nil && status.Role == "LEADER" && status.FencingEpoch >= epoch {
				leader, epoch = member, status.FencingEpoch
			}
		}
		if leader >= 0 {
			return leader
		}
		time.Sleep(20 * time.Millisecond)
	}
	c.fail(errors.New("no member leads"))
	return -1
}

func (c *Cluster) status(ctx context.Context, member int) (synod.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	client, err := synod.NewClient(synod.WithSocket(c.Sockets[member]))
	if err != nil {
		return synod.Status{}, err
	}
	defer client.Close()
	return client.Status(ctx)
}

// running are the members that run and are not cut off.
func (c *Cluster) running() []int {
	var listed []struct {
		Number int    `json:"number"`
		State  string `json:"state"`
		Cut    bool   `json:"is_cut"`
	}
	if err := json.Unmarshal(c.dev("show"), &listed); err != nil {
		c.fail(err)
	}
	var members []int
	for _, member := range listed {
		if member.State == "running" && !member.Cut {
			members = append(members, member.Number)
		}
	}
	return members
}

func (c *Cluster) fault(name string, member int, more ...string) {
	c.dev(append([]string{name, strconv.Itoa(member)}, more...)...)
}

func (c *Cluster) dev(arguments ...string) []byte {
	command := exec.Command(c.program, append([]string{"dev", "--dir", c.dir}, arguments...)...)
	var stderr strings.Builder
	command.Stderr = &stderr
	output, err := command.Output()
	if err != nil {
		c.fail(fmt.Errorf("synod dev %s: %w: %s", strings.Join(arguments, " "), err, stderr.String()))
	}
	return output
}

func (c *Cluster) fail(err error) {
	err = fmt.Errorf("synodtest: %w", err)
	if c.t == nil {
		panic(err)
	}
	c.t.Helper()
	c.t.Fatal(err)
}
