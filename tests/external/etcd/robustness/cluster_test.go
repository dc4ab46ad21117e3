package robustness

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"synod.dev/sdk/go/synodtest"
	"synod.dev/tests/etcd/shim"
)

const (
	members = 3
	// waitTimeout only ends a run that is stuck.
	waitTimeout = 2 * time.Minute
)

// cluster is a log with a shim in front of each member.
type cluster struct {
	*synodtest.Cluster
	t     *testing.T
	shims []*shim.Server
}

// memberStatus is a part of the output of `synod status`.
type memberStatus struct {
	Member        string
	Name          string
	ClusterID     string `json:"cluster_id"`
	GenesisDigest string `json:"genesis_digest"`
	Configuration struct{ Members []configuredMember }
	History       struct {
		SealedThrough int64 `json:"sealed_through"`
	}
}

func startCluster(t *testing.T, leaderLeases bool, mutant shim.Mutant) *cluster {
	c := &cluster{Cluster: synodtest.Start(t, members, synodtest.WithArgs("--log=error")), t: t}
	// With these settings, even a short run has several elections and seals.
	c.adminAtLeader("settings", "--seal-bytes=4KiB", "--heartbeat=50ms", "--election-timeout=500ms",
		fmt.Sprint("--leases=", leaderLeases))
	for _, socket := range c.Sockets {
		// etcd's model has no expiry of leases, and those of its traffic last for hours.
		c.shims = append(c.shims, shim.Start(t, socket, shim.Options{ProgressInterval: 200 * time.Millisecond, Mutant: mutant}))
	}
	return c
}

func (c *cluster) endpoints() (endpoints []string) {
	for _, server := range c.shims {
		endpoints = append(endpoints, server.Endpoint)
	}
	return endpoints
}

// waitFor polls until a check succeeds.
func (c *cluster) waitFor(what string, check func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	for err := check(ctx); err != nil; err = check(ctx) {
		select {
		case <-ctx.Done():
			c.t.Fatalf("timeout while waiting for %s: %v", what, err)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// waitForWrites returns once a member has applied more entries than the log has now. Runs are measured in writes and not in
// seconds, so that they test as much on a slow machine.
func (c *cluster) waitForWrites(member int, count int64) {
	c.t.Helper()
	var target int64
	c.waitFor(fmt.Sprint("writes at member ", member), func(ctx context.Context) error {
		status, err := c.shims[member].Status(ctx, nil)
		if err != nil {
			return err
		}
		target = cmp.Or(target, status.Header.Revision+count)
		if status.Header.Revision < target {
			return fmt.Errorf("it is at revision %d of %d", status.Header.Revision, target)
		}
		return nil
	})
}

// waitForSeal returns once a part of the log is in a history file.
func (c *cluster) waitForSeal() {
	c.waitFor("a seal", func(context.Context) error {
		if c.status(0).History.SealedThrough == 0 {
			return errors.New("nothing is sealed")
		}
		return nil
	})
}

func runSynod(ctx context.Context, arguments ...string) ([]byte, error) {
	command := exec.CommandContext(ctx, cmp.Or(os.Getenv("SYNOD"), "synod"), arguments...)
	var stderr strings.Builder
	command.Stderr = &stderr
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("synod %v: %w: %s", arguments, err, &stderr)
	}
	return output, nil
}

func (c *cluster) status(member int) (status memberStatus) {
	c.t.Helper()
	c.waitFor(fmt.Sprint("the status of member ", member), func(ctx context.Context) error {
		output, err := runSynod(ctx, "status", "--output=json", "--socket", c.Sockets[member])
		if err != nil {
			return err
		}
		return json.Unmarshal(output, &status)
	})
	return status
}

type configuredMember struct {
	Member string
	Voter  bool
}

func (c *cluster) dataDir(member int) string { return strings.TrimSuffix(c.Sockets[member], ".sock") }

func (c *cluster) admin(ctx context.Context, member int, arguments ...string) error {
	_, err := runSynod(ctx, slices.Concat([]string{"admin"}, arguments, []string{"--data-dir", c.dataDir(member)})...)
	return err
}

// adminAtLeader repeats an idempotent command, because the leader may change at any time.
func (c *cluster) adminAtLeader(arguments ...string) {
	c.t.Helper()
	c.waitFor(arguments[0], func(ctx context.Context) error { return c.admin(ctx, c.Leader(), arguments...) })
}
