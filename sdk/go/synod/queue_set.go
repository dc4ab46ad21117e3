package synod

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"synod.dev/sdk/go/synodpb"
)

const maxSetQueues = 256

// QueueSet is 1 to 256 queues that share the slots of a worker, by strict priority or by weights. All of them must exist.
type QueueSet struct {
	client  *Client
	names   []string
	weights map[string]uint32
}

// QueueSet returns a set in which a queue supplies jobs only while those before it have none available.
func (c *Client) QueueSet(names ...string) *QueueSet {
	return &QueueSet{client: c, names: slices.Clone(names)}
}

// WeightedQueueSet returns a set in which the queues that have jobs are chosen in proportion to their weights, so that none
// starves.
func (c *Client) WeightedQueueSet(weights map[string]uint32) *QueueSet {
	return &QueueSet{client: c, names: slices.Sorted(maps.Keys(weights)), weights: maps.Clone(weights)}
}

func (s *QueueSet) validate() *Error {
	if len(s.names) == 0 || len(s.names) > maxSetQueues {
		return invalid("a set has 1 to %d queues, not %d", maxSetQueues, len(s.names))
	}
	for at, name := range s.names {
		switch err := validText("the name of the queue", name); {
		case err != nil:
			return err
		case slices.Contains(s.names[:at], name):
			return invalid("the set has the queue %q twice", name)
		case s.weights != nil && s.weights[name] == 0:
			return invalid("the weight of the queue %q must be at least 1", name)
		}
	}
	return nil
}

// claim is the requests that share an id, so that a retry gets the jobs of a lost response.
type claim struct {
	set *QueueSet
	id  string
	// unanswered is the number of requests that got no response.
	unanswered int
}

func (s *QueueSet) newClaim() *claim { return &claim{set: s, id: rand.Text()} }

// noteResponse takes a new id if this one is used. The response is nil after an error.
func (c *claim) noteResponse(response *synodpb.ClaimResponse) {
	if response == nil {
		c.unanswered++
	} else if response.GetIdUsed() {
		*c = *c.set.newClaim()
	}
}

// close gives back the jobs of a lost response.
func (c *claim) close() {
	if c.unanswered > 0 {
		withdraw(c.set.client, c.set.client.queues.Claim, &synodpb.ClaimRequest{Queues: c.set.names, Id: c.id, Cancel: true})
	}
}

func (c *claim) request(limit int, wait time.Duration) *synodpb.ClaimRequest {
	s := c.set
	request := &synodpb.ClaimRequest{Queues: s.names, Max: uint32(limit), Wait: durationpb.New(wait), Worker: workerName(), Id: c.id}
	request.Queries = s.client.declarations.of(s.names)
	if s.weights == nil {
		return request
	}
	for _, name := range s.names {
		request.Weights = append(request.Weights, s.weights[name])
	}
	return request
}

// Claim is like [Queue.Claim]. The jobs are all of one queue, which they name.
func (s *QueueSet) Claim(ctx context.Context, limit int, wait time.Duration) ([]Job, error) {
	if limit < 1 || limit > requestJobs {
		return nil, invalid("limit must be 1 to %d, not %d", requestJobs, limit)
	}
	if err := cmp.Or(validContext(ctx), validDuration("wait", wait), s.validate()); err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/10*9)
	}
	pending := s.newClaim()
	defer pending.close()
	for end := time.Now().Add(wait); ; {
		round := max(min(time.Until(end), claimRound, s.client.timeout/2), 0)
		response, err := retry(ctx, s.client, s.client.queues.Claim, pending.request(limit, round))
		pending.noteResponse(response)
		if err != nil || len(response.GetJobs()) > 0 || !time.Now().Before(end) && !response.GetIdUsed() {
			return s.jobsOf(response), err
		}
	}
}

func (s *QueueSet) jobsOf(response *synodpb.ClaimResponse) []Job {
	var jobs []Job
	for _, wire := range response.GetJobs() {
		s.client.NotBefore(wire.GetEntry().GetIndex())
		jobs = append(jobs, Job{
			Entry: entryOf(wire.GetEntry()), Queue: response.GetQueue(), Attempt: wire.GetAttempt(), Receipt: wire.GetReceipt(),
			Lease: response.GetLease().AsDuration(), Timeout: response.GetTimeout().AsDuration(), StreamEnded: wire.GetStreamEnded(),
		})
	}
	return jobs
}
