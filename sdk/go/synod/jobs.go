package synod

import (
	"cmp"
	"context"
	"math"
	"strings"
	"time"

	"synod.dev/sdk/go/synodpb"
)

// JobState says what an unfinished job waits for.
type JobState string

// The states of a job, and what it waits for in each.
const (
	JobAvailable JobState = "available" // a claim
	JobScheduled JobState = "scheduled" // its due time
	JobLeased    JobState = "leased"    // its worker
	JobRetrying  JobState = "retrying"  // the end of its backoff
	JobBlocked   JobState = "blocked"   // an earlier job of its group
	JobDead      JobState = "dead"      // a retry: it is a dead letter
)

const jobStatePrefix = "JOB_STATE_"

// wire returns the state's number, or 0 if it is none of the constants.
func (s JobState) wire() synodpb.JobState {
	return synodpb.JobState(synodpb.JobState_value[jobStatePrefix+strings.ToUpper(string(s))])
}

// JobInfo is an unfinished job or a dead letter.
type JobInfo struct {
	Entry Entry
	State JobState
	// Attempts includes a running one.
	Attempts uint32
	// Error is that of the last failed attempt, and Worker the host of the last attempt.
	Error, Worker string
	// StartTime is about when the running attempt began or the dead letter died, and NextTime about when the delay, lease
	// or backoff ends or the dead letter expires. Otherwise they are zero.
	StartTime, NextTime time.Time
}

func jobInfoOf(wire *synodpb.JobInfo) JobInfo {
	return JobInfo{
		Entry: entryOf(wire.GetEntry()), State: JobState(strings.ToLower(strings.TrimPrefix(wire.GetState().String(), jobStatePrefix))),
		Attempts: wire.GetAttempts(), Error: wire.GetError(), Worker: wire.GetWorker(),
		StartTime: timeOf(wire.GetStartTime()), NextTime: timeOf(wire.GetNextTime()),
	}
}

// ListJobsOptions select the jobs of [Queue.Jobs]. The zero value selects all.
type ListJobsOptions struct {
	State JobState
	// Stream selects the jobs with this tag.
	Stream string
	// After is the index after which the list begins.
	After uint64
	// Limit is the maximum number of jobs; 0 for all. A shorter list is complete.
	Limit       uint64
	Consistency Consistency
}

// Jobs returns unfinished jobs and dead letters, by index. A long list is not one view of the queue.
func (q *Queue) Jobs(ctx context.Context, options ListJobsOptions) ([]JobInfo, error) {
	state := options.State.wire()
	if state == 0 && options.State != "" {
		return nil, invalid("State must be a JobState constant, not %q", options.State)
	}
	request := &synodpb.ListJobsRequest{Queue: q.name, State: state, After: options.After, Consistency: q.client.wire(options.Consistency)}
	request.Stream = options.Stream
	misuse := cmp.Or(options.Consistency.validate(), validText("Stream", options.Stream))
	var jobs []JobInfo
	for wanted := cmp.Or(options.Limit, math.MaxUint64); ; {
		request.Limit = uint32(min(wanted-uint64(len(jobs)), requestJobs))
		page, err := queueRequest(ctx, q, misuse, q.client.queues.ListJobs, request)
		if err != nil {
			return nil, err
		}
		for _, wire := range page.GetJobs() {
			jobs = append(jobs, jobInfoOf(wire))
		}
		if request.After = page.GetNext(); request.After == 0 || uint64(len(jobs)) >= wanted {
			return jobs, nil
		}
	}
}

// Job returns the job at an index; nil if it has finished or was cancelled, or if the entry is no job of this queue.
func (q *Queue) Job(ctx context.Context, index uint64, consistency Consistency) (*JobInfo, error) {
	request := &synodpb.GetJobRequest{Queue: q.name, Index: index, Consistency: q.client.wire(consistency)}
	response, err := queueRequest(ctx, q, consistency.validate(), q.client.queues.GetJob, request)
	if response.GetJob() == nil {
		return nil, err
	}
	return new(jobInfoOf(response.GetJob())), nil
}

// JobOutcome says how a job has ended.
type JobOutcome string

// The outcomes of a job.
const (
	JobOutcomeDone      JobOutcome = "done"      // a worker has acknowledged it
	JobOutcomeDead      JobOutcome = "dead"      // it is a dead letter, or was removed together with all dead letters
	JobOutcomeCancelled JobOutcome = "cancelled" // by a request, or by the deletion of its stream
	JobOutcomeUnknown   JobOutcome = "unknown"   // it is before the queue's OutcomesFrom, or its entry is gone
)

// Outcome returns how the job at an index has ended; "" if it is unfinished, or if the entry is no job of this queue.
func (q *Queue) Outcome(ctx context.Context, index uint64, consistency Consistency) (JobOutcome, error) {
	request := &synodpb.GetJobRequest{Queue: q.name, Index: index, Consistency: q.client.wire(consistency)}
	response, err := queueRequest(ctx, q, consistency.validate(), q.client.queues.GetJob, request)
	switch response.GetOutcome() {
	case synodpb.JobOutcome_JOB_OUTCOME_UNSPECIFIED:
		return "", err
	case synodpb.JobOutcome_JOB_OUTCOME_DONE:
		return JobOutcomeDone, nil
	case synodpb.JobOutcome_JOB_OUTCOME_DEAD:
		return JobOutcomeDead, nil
	case synodpb.JobOutcome_JOB_OUTCOME_CANCELLED:
		return JobOutcomeCancelled, nil
	}
	return JobOutcomeUnknown, nil
}

// Cancel cancels the unfinished jobs and dead letters at up to 1,000 indexes. A running job loses its lease, which its
// handler learns at the next extension. It returns the number that the last attempt of this request changed.
func (q *Queue) Cancel(ctx context.Context, indexes ...uint64) (int, error) {
	if len(indexes) == 0 {
		return 0, nil
	}
	response, err := queueRequest(ctx, q, nil, q.client.queues.CancelJobs, &synodpb.CancelJobsRequest{Queue: q.name, Indexes: indexes})
	return int(response.GetCount()), err
}

// CancelAllDead removes all dead letters, so that they no longer hold back trimming, and returns their number.
func (q *Queue) CancelAllDead(ctx context.Context) (int, error) {
	response, err := queueRequest(ctx, q, nil, q.client.queues.CancelJobs, &synodpb.CancelJobsRequest{Queue: q.name, AllDead: true})
	return int(response.GetCount()), err
}

// Retry makes the scheduled, retrying and dead jobs at up to 1,000 indexes available now. A dead one starts again with no
// attempts counted. It returns their number, as [Queue.Cancel] does.
func (q *Queue) Retry(ctx context.Context, indexes ...uint64) (int, error) {
	if len(indexes) == 0 {
		return 0, nil
	}
	response, err := queueRequest(ctx, q, nil, q.client.queues.RetryJobs, &synodpb.RetryJobsRequest{Queue: q.name, Indexes: indexes})
	return int(response.GetCount()), err
}

// RetryAllDead is [Queue.Retry] for all dead letters.
func (q *Queue) RetryAllDead(ctx context.Context) (int, error) {
	response, err := queueRequest(ctx, q, nil, q.client.queues.RetryJobs, &synodpb.RetryJobsRequest{Queue: q.name, AllDead: true})
	return int(response.GetCount()), err
}

// CancelIf is [Queue.Cancel], but cancels only those of the jobs that are in a state. The log checks that as it changes them.
func (q *Queue) CancelIf(ctx context.Context, state JobState, indexes ...uint64) (int, error) {
	if len(indexes) == 0 {
		return 0, nil
	}
	jobs := &synodpb.JobsInState{Indexes: indexes, State: state.wire()}
	response, err := queueRequest(ctx, q, nil, q.client.queues.CancelJobs, &synodpb.CancelJobsRequest{Queue: q.name, InState: jobs})
	return int(response.GetCount()), err
}

// CancelAllDeadIfAtMost is [Queue.CancelAllDead], but fails with CONFLICT/QUEUE and changes nothing if the queue has more than
// count dead letters.
func (q *Queue) CancelAllDeadIfAtMost(ctx context.Context, count uint32) (int, error) {
	response, err := queueRequest(ctx, q, nil, q.client.queues.CancelJobs, &synodpb.CancelJobsRequest{Queue: q.name, AllDeadIfAtMost: &count})
	return int(response.GetCount()), err
}

// RetryIf is [Queue.Retry], but retries only those of the jobs that are in a state. The log checks that as it changes them.
func (q *Queue) RetryIf(ctx context.Context, state JobState, indexes ...uint64) (int, error) {
	if len(indexes) == 0 {
		return 0, nil
	}
	jobs := &synodpb.JobsInState{Indexes: indexes, State: state.wire()}
	response, err := queueRequest(ctx, q, nil, q.client.queues.RetryJobs, &synodpb.RetryJobsRequest{Queue: q.name, InState: jobs})
	return int(response.GetCount()), err
}

// RetryAllDeadIfAtMost is [Queue.RetryAllDead], but fails with CONFLICT/QUEUE and changes nothing if the queue has more than
// count dead letters.
func (q *Queue) RetryAllDeadIfAtMost(ctx context.Context, count uint32) (int, error) {
	response, err := queueRequest(ctx, q, nil, q.client.queues.RetryJobs, &synodpb.RetryJobsRequest{Queue: q.name, AllDeadIfAtMost: &count})
	return int(response.GetCount()), err
}
