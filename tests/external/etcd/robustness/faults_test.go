package robustness

import (
	"context"
	"os"
	"slices"

	"github.com/google/uuid"
)

// writesPerPhase is the least number of writes before, during and after each fault.
const writesPerPhase = 15

// fault disturbs a member while the traffic runs, and repairs it.
type fault struct {
	name   string
	inject func(c *cluster, member int)
}

var (
	kill      = fault{"kill", (*cluster).kill}
	killAll   = fault{"kill-all", (*cluster).killAll}
	partition = fault{"partition", (*cluster).partition}
	pause     = fault{"pause", (*cluster).pause}
	replace   = fault{"replace", (*cluster).replace}
)

// inject returns when the member serves again after the fault.
func (c *cluster) inject(f fault, member int) {
	c.t.Logf("%s: member %d", f.name, member)
	f.inject(c, member)
	c.waitForWrites(member, writesPerPhase)
}

func nextMember(member int) int { return (member + 1) % members }

func (c *cluster) kill(member int) {
	c.Kill(member)
	c.waitForWrites(nextMember(member), writesPerPhase)
	c.Restart(member)
}

// killAll kills a member first and restarts it last, so that the others recover without it.
func (c *cluster) killAll(member int) {
	others := []int{nextMember(member), nextMember(nextMember(member))}
	c.Kill(member)
	for _, other := range others {
		c.Kill(other)
	}
	for _, other := range others {
		c.Restart(other)
	}
	c.waitForWrites(others[0], writesPerPhase)
	c.Restart(member)
}

// partition cuts a member off from its peers. Its clients still reach it.
func (c *cluster) partition(member int) {
	c.Cut(member)
	c.waitForWrites(nextMember(member), writesPerPhase)
	c.Heal(member)
}

func (c *cluster) pause(member int) {
	c.Pause(member)
	c.waitForWrites(nextMember(member), writesPerPhase)
	c.Resume(member)
}

// replace removes a running member, and adds one with an empty disk in its place: three changes of the configuration.
func (c *cluster) replace(member int) {
	old := c.status(member)
	c.reconfigure("remove", "--member", old.Member)
	c.waitForWrites(nextMember(member), writesPerPhase)
	c.Kill(member)
	if err := os.RemoveAll(c.dataDir(member)); err != nil {
		c.t.Fatal(err)
	}
	c.Restart(member)
	id := c.status(member).Member
	c.waitFor("the new member", func(ctx context.Context) error {
		return c.admin(ctx, member, "join", "--cluster-id", old.ClusterID, "--genesis-digest", old.GenesisDigest)
	})
	c.reconfigure("add-learner", "--member", id, "--name", old.Name)
	c.reconfigure("add-voter", "--member", id)

	var voters []string
	for _, configured := range c.status(c.Leader()).Configuration.Members {
		if configured.Voter {
			voters = append(voters, configured.Member)
		}
	}
	if slices.Contains(voters, old.Member) || !slices.Contains(voters, id) {
		c.t.Fatalf("%s should have replaced %s, but the voters are %v", id, old.Member, voters)
	}
}

func (c *cluster) reconfigure(arguments ...string) {
	c.adminAtLeader(append(arguments, "--operation", uuid.NewString())...)
}
