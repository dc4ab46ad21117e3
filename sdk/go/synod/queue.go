package synod

import (
	"cmp"
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"synod.dev/sdk/go/synodpb"
)

const (
	// requestJobs is the maximum number of receipts in a request, and of jobs in a response.
	requestJobs = 1_000
	// claimRound is how long one request waits for a job; well below the timeout of an attempt.
	claimRound = 5 * time.Second
	// errorEndBytes is how much is sent of each end of a long error. The member chooses the lines to keep.
	errorEndBytes = 4096
)

// Queue is a work queue. Each entry that matches its query is a job, which is delivered at least once. The log is not
// trimmed past an unfinished job or a dead letter. If the queue does not exist, requests fail with [ErrNotFound].
type Queue struct {
	client *Client
	name   string
}

// Queue returns the queue of a name, 1 to 253 bytes. It sends no request: see [Queue.Create].
func (c *Client) Queue(name string) *Queue { return &Queue{client: c, name: name} }

// queueRequest sends a request about a queue, unless its name is invalid or misuse is set.
func queueRequest[Q, A any](
	ctx context.Context, q *Queue, misuse *Error, rpc func(context.Context, Q, ...grpc.CallOption) (*A, error), request Q,
) (*A, error) {
	return retryIfValid(ctx, q.client, cmp.Or(validText("the name of the queue", q.name), misuse), rpc, request)
}

// QueueConfig is the configuration of a queue. In a request, a zero field keeps its value, or has its default in a new queue.
type QueueConfig struct {
	// Query selects the jobs. [Queue.Create] requires it, and only [Queue.Update] narrows it.
	Query Query
	// Lease is how long a worker has for a job unless it extends the lease: 1 s to 24 h; by default 30 s.
	Lease time.Duration
	// MaxAttempts is the number of failed or expired attempts after which a job is a dead letter; by default 30.
	MaxAttempts uint32
	// The delay after a failed attempt doubles from Backoff to MaxBackoff; by default from 1 s to 10 minutes.
	Backoff, MaxBackoff time.Duration
	// OrderBy is a tag prefix. Jobs with the same tag of this prefix are a group, and groups take turns. Only an update with
	// [AfterIndex] can change it.
	OrderBy string
	// MaxPerGroup is how many jobs of one group are leased or retrying at once; by default 1. Only with 1 do they run in order.
	MaxPerGroup uint32
	// DeadLetterType is the type of the entry that the log appends to a job's streams when it becomes a dead letter. A pointer
	// to "", the default, appends none.
	DeadLetterType *string
	// MaxInFlight is how many jobs are leased or prefetched at once; by default 1,000.
	MaxInFlight uint32
	// With MaxDeadLetters the queue takes no new jobs; by default 65,536.
	MaxDeadLetters uint32
	// DeadLetterTTL is the age at which a dead letter is removed: 1 s to 365 days. A pointer to 0, the default, keeps it. It
	// cannot be combined with [DeadLetterBlock].
	DeadLetterTTL *time.Duration
	// JobTimeout is the longest run of one attempt: 1 s to 30 days; by default 1 hour.
	JobTimeout time.Duration
	// MaxLeased limits the jobs that all workers together have at once. A pointer to 0, the default, is no limit.
	MaxLeased *uint32
	// Rate limits the jobs that are leased per second. A pointer to 0, the default, is no limit.
	Rate         *float64
	OnDeadLetter OnDeadLetter
	// RunRedacted runs a job, without its payload, after an erasure has redacted its entry. By default it is cancelled.
	RunRedacted *bool
	// Reset names options to which [Queue.Update] gives their defaults, by their names in the API, such as "order_by".
	Reset []string
}

// OnDeadLetter says what an ordered group does when one of its jobs becomes a dead letter.
type OnDeadLetter int32

const (
	// DeadLetterContinue, the default, runs the group's next job.
	DeadLetterContinue = OnDeadLetter(synodpb.OnDeadLetter_ON_DEAD_LETTER_CONTINUE)
	// DeadLetterBlock waits until the dead letter is retried or cancelled.
	DeadLetterBlock = OnDeadLetter(synodpb.OnDeadLetter_ON_DEAD_LETTER_BLOCK)
)

func (c QueueConfig) encode(withQuery bool) (wire *synodpb.QueueConfig, misuse *Error) {
	wire = &synodpb.QueueConfig{
		Lease: optionalDuration(c.Lease), MaxAttempts: c.MaxAttempts, Timeout: optionalDuration(c.JobTimeout),
		Backoff: optionalDuration(c.Backoff), MaxBackoff: optionalDuration(c.MaxBackoff),
		OrderBy: c.OrderBy, MaxInFlight: c.MaxInFlight, MaxDeadLetters: c.MaxDeadLetters,
		MaxLeased: c.MaxLeased, Rate: c.Rate, OnDeadLetter: synodpb.OnDeadLetter(c.OnDeadLetter), RunRedacted: c.RunRedacted,
		MaxPerGroup: c.MaxPerGroup, DeadLetterType: c.DeadLetterType,
	}
	if c.DeadLetterTTL != nil {
		wire.DeadLetterTtl = durationpb.New(*c.DeadLetterTTL)
	}
	if withQuery {
		wire.Query, misuse = c.Query.encode("Query")
		wire.AllEntries = len(wire.Query.GetItems()) == 0
	}
	return wire, cmp.Or(misuse, validText("OrderBy", c.OrderBy), validText("DeadLetterType", wire.GetDeadLetterType()),
		validDuration("Lease", c.Lease), validDuration("DeadLetterTTL", wire.GetDeadLetterTtl().AsDuration()),
		validDuration("Backoff", c.Backoff), validDuration("MaxBackoff", c.MaxBackoff), validDuration("JobTimeout", c.JobTimeout))
}

// CreateOption changes how a queue is created.
type CreateOption func(*synodpb.CreateQueueRequest)

// AfterIndex makes only the entries after an index jobs; by default all that the log has. Creating a queue that exists
// applies it to what the query adds.
func AfterIndex(index uint64) CreateOption {
	return func(r *synodpb.CreateQueueRequest) { r.After = &index }
}

func validDuration(name string, span time.Duration) *Error {
	if span < 0 {
		return invalid("%s must not be negative, as %v is", name, span)
	}
	return nil
}

// optionalDuration leaves 0 unset, which means the default.
func optionalDuration(span time.Duration) *durationpb.Duration {
	if span == 0 {
		return nil
	}
	return durationpb.New(span)
}

// Create creates the queue, or adds Query to its own and sets the given options. It reports whether this request created
// it. It fails with [ErrConflict] if the queue has another OrderBy. Without [AfterIndex], it also does if a new queue
// would repeat the finished jobs of another, or if the log has entries of an added type.
//
// From then on, this client claims only the jobs that match a query with which it has created the queue.
func (q *Queue) Create(ctx context.Context, config QueueConfig, options ...CreateOption) (created bool, err error) {
	wire, misuse := config.encode(true)
	request := &synodpb.CreateQueueRequest{Name: q.name, Config: wire}
	misuse = cmp.Or(misuse, applyOptions(request, options))
	response, err := queueRequest(ctx, q, misuse, q.client.queues.CreateQueue, request)
	if err == nil {
		q.client.declarations.add(q.name, wire.GetQuery())
	}
	return response.GetCreated(), err
}

// Update changes the fields that are not zero, and those in Reset. A new Query applies to the entries that are appended later.
//
// With [AfterIndex] it seeks: the jobs become the matches after that index, including finished ones. The queue must be paused,
// and have no leased job.
func (q *Queue) Update(ctx context.Context, config QueueConfig, options ...CreateOption) error {
	wire, misuse := config.encode(!config.Query.isZero())
	var position synodpb.CreateQueueRequest
	misuse = cmp.Or(misuse, applyOptions(&position, options), validText("Reset", strings.Join(config.Reset, ",")))
	request := &synodpb.UpdateQueueRequest{Name: q.name, Config: wire, After: position.After, UpdateMask: config.Reset}
	_, err := queueRequest(ctx, q, misuse, q.client.queues.UpdateQueue, request)
	return err
}

// SkipExpired lets a queue that has exceeded its grant's retention hold continue with the jobs that are left.
func (q *Queue) SkipExpired(ctx context.Context) error {
	request := &synodpb.UpdateQueueRequest{Name: q.name, SkipExpired: true}
	_, err := queueRequest(ctx, q, nil, q.client.queues.UpdateQueue, request)
	return err
}

// Pause stops the delivery of jobs to all workers. Running jobs can finish.
func (q *Queue) Pause(ctx context.Context) error { return q.setPaused(ctx, true) }

// Resume undoes [Queue.Pause].
func (q *Queue) Resume(ctx context.Context) error { return q.setPaused(ctx, false) }

func (q *Queue) setPaused(ctx context.Context, paused bool) error {
	_, err := queueRequest(ctx, q, nil, q.client.queues.UpdateQueue, &synodpb.UpdateQueueRequest{Name: q.name, Paused: &paused})
	return err
}

// Job is an entry that a queue has leased to this client.
type Job struct {
	Entry Entry
	// Queue is the queue's name.
	Queue string
	// Attempt is 1 for the first delivery, then one more each.
	Attempt uint32
	// StreamEnded: one of the entry's streams was deleted or has expired since the append. A stream of that name is a new one.
	StreamEnded bool
	// Receipt is an opaque fencing token that settles this attempt. It is valid until the job is settled or claimed again.
	Receipt string
	// Lease is the length of the lease.
	Lease time.Duration
	// Timeout is the queue's JobTimeout: no extension lasts beyond it.
	Timeout time.Duration
	// acks is set for the jobs of a worker, and so is leasedAt, the earliest start of the first lease.
	acks     *ackingAppends
	leasedAt time.Time
}

func receiptsOf(jobs []Job) (receipts []string, err *Error) {
	for _, job := range jobs {
		receipts, err = append(receipts, job.Receipt), cmp.Or(err, validText("the receipt of a job", job.Receipt))
	}
	return receipts, err
}

// Claim leases up to limit jobs (1 to 1,000). If there is none it waits for up to wait, though not beyond
// the context's deadline, and then returns none. A lost response uses no attempt of a job: the retry gets the same
// jobs. Most programs use [Queue.Work] instead.
func (q *Queue) Claim(ctx context.Context, limit int, wait time.Duration) ([]Job, error) {
	return q.client.QueueSet(q.name).Claim(ctx, limit, wait)
}

func (q *Queue) settle(ctx context.Context, request *synodpb.SettleRequest, misuse *Error, jobs []Job) ([]string, error) {
	if len(jobs) == 0 && misuse == nil {
		return nil, nil
	}
	receipts, invalidReceipt := receiptsOf(jobs)
	request.Queue, request.Receipts = q.name, receipts
	response, err := queueRequest(ctx, q, cmp.Or(misuse, invalidReceipt), q.client.queues.Settle, request)
	return response.GetLost(), err
}

// errorText is the part of a cause that is sent, as valid UTF-8.
func errorText(cause string) string {
	if len(cause) > 2*errorEndBytes {
		cause = cause[:errorEndBytes] + cause[len(cause)-errorEndBytes:]
	}
	return strings.ToValidUTF8(cause, "")
}

// Ack finishes up to 1,000 jobs. Like the other methods that settle jobs, it returns the receipts that had no effect:
// their jobs were claimed again or already settled, perhaps by an earlier attempt of this request.
func (q *Queue) Ack(ctx context.Context, jobs ...Job) (lost []string, err error) {
	action := &synodpb.SettleRequest_Ack_{Ack: &synodpb.SettleRequest_Ack{}}
	return q.settle(ctx, &synodpb.SettleRequest{Action: action}, nil, jobs)
}

// Fail fails the attempts. The jobs are available again after the queue's backoff. A job that has used its attempts becomes
// a dead letter, with up to 256 bytes of cause.
func (q *Queue) Fail(ctx context.Context, cause string, jobs ...Job) (lost []string, err error) {
	action := &synodpb.SettleRequest_Fail_{Fail: &synodpb.SettleRequest_Fail{Error: errorText(cause)}}
	return q.settle(ctx, &synodpb.SettleRequest{Action: action}, nil, jobs)
}

// FailAfter is [Queue.Fail] with a delay of up to 24 h in place of the backoff.
func (q *Queue) FailAfter(ctx context.Context, delay time.Duration, cause string, jobs ...Job) (lost []string, err error) {
	action := &synodpb.SettleRequest_Fail_{Fail: &synodpb.SettleRequest_Fail{Delay: durationpb.New(delay), Error: errorText(cause)}}
	return q.settle(ctx, &synodpb.SettleRequest{Action: action}, validDuration("delay", delay), jobs)
}

// Extend restarts the leases of jobs, for 1 s to 24 h; with 0, for the queue's lease.
func (q *Queue) Extend(ctx context.Context, lease time.Duration, jobs ...Job) (lost []string, err error) {
	action := &synodpb.SettleRequest_Extend_{Extend: &synodpb.SettleRequest_Extend{Lease: optionalDuration(lease)}}
	return q.settle(ctx, &synodpb.SettleRequest{Action: action}, validDuration("lease", lease), jobs)
}

// Release makes jobs available again at once, without using an attempt.
func (q *Queue) Release(ctx context.Context, jobs ...Job) (lost []string, err error) {
	return q.settle(ctx, release(), nil, jobs)
}

// Snooze is like [Queue.Release], but the jobs are available again only after a delay of up to 24 h.
func (q *Queue) Snooze(ctx context.Context, delay time.Duration, jobs ...Job) (lost []string, err error) {
	return q.settle(ctx, releaseAfter(delay), validDuration("delay", delay), jobs)
}

// DeadLetter turns jobs into dead letters, with up to 256 bytes of cause.
func (q *Queue) DeadLetter(ctx context.Context, cause string, jobs ...Job) (lost []string, err error) {
	action := &synodpb.SettleRequest_DeadLetter_{DeadLetter: &synodpb.SettleRequest_DeadLetter{Error: errorText(cause)}}
	return q.settle(ctx, &synodpb.SettleRequest{Action: action}, nil, jobs)
}

// QueueInfo is a queue and its state.
type QueueInfo struct {
	Name string
	// Config has every default filled in.
	Config QueueConfig
	// Backlog is the number of unfinished jobs, with leased and retrying ones, without dead letters and scheduled jobs.
	// It is counted up to about 1,000,000.
	Backlog uint64
	// Leased, Retrying and DeadLetters are the numbers of jobs that workers have, that wait for a retry, and that failed.
	Leased, Retrying, DeadLetters uint32
	// Acknowledged is the number of jobs that were acknowledged since the queue was created.
	Acknowledged uint64
	// Scanned is the index up to which every matching entry is tracked or finished.
	Scanned uint64
	// OldestIndex and OldestTime are those of the oldest unfinished job; zero if there is none.
	OldestIndex uint64
	OldestTime  time.Time
	// Stalled says why the queue takes no new jobs, and what to do; it is empty if it does.
	Stalled string
	Paused  bool
	// Scheduled is the number of jobs that are not due yet, counted like Backlog.
	Scheduled uint64
	// Cancelled is the number of jobs that were cancelled since the queue was created.
	Cancelled uint64
	// ExpiredDeadLetters is the number of dead letters that have expired since the queue was created.
	ExpiredDeadLetters uint64
	// Estimated: Backlog and Scheduled are estimates.
	Estimated bool
	// OutcomesFrom is the index before which the outcomes of jobs are unknown.
	OutcomesFrom uint64
	// Records is the number of records of replicated state that it uses. At RecordLimit it takes no new jobs.
	Records, RecordLimit uint32
}

func queueInfoOf(wire *synodpb.Queue) QueueInfo {
	config := wire.GetConfig()
	return QueueInfo{
		Name: wire.GetName(), Backlog: wire.GetBacklog(), Leased: wire.GetLeased(),
		Retrying:  wire.GetRetrying(),
		Estimated: wire.GetEstimated(), OutcomesFrom: wire.GetOutcomesFrom(), Records: wire.GetRecords(), RecordLimit: wire.GetRecordLimit(),
		DeadLetters: wire.GetDeadLetters(), Acknowledged: wire.GetAcknowledged(), Scanned: wire.GetScanned(),
		OldestIndex: wire.GetOldestIndex(), OldestTime: timeOf(wire.GetOldestTime()), Stalled: wire.GetStalled(),
		Paused: wire.GetPaused(), Scheduled: wire.GetScheduled(), Cancelled: wire.GetCancelled(),
		ExpiredDeadLetters: wire.GetExpiredDeadLetters(),
		Config: QueueConfig{
			Query: queryOf(config.GetQuery()), Lease: config.GetLease().AsDuration(), MaxAttempts: config.GetMaxAttempts(),
			Backoff: config.GetBackoff().AsDuration(), MaxBackoff: config.GetMaxBackoff().AsDuration(),
			OrderBy: config.GetOrderBy(), MaxInFlight: config.GetMaxInFlight(), MaxDeadLetters: config.GetMaxDeadLetters(),
			JobTimeout: config.GetTimeout().AsDuration(), MaxLeased: new(config.GetMaxLeased()), Rate: new(config.GetRate()),
			OnDeadLetter: OnDeadLetter(config.GetOnDeadLetter()), RunRedacted: new(config.GetRunRedacted()),
			MaxPerGroup: max(config.GetMaxPerGroup(), 1), DeadLetterType: new(config.GetDeadLetterType()),
			DeadLetterTTL: new(config.GetDeadLetterTtl().AsDuration()),
		},
	}
}

// Get returns the queue's configuration and state.
func (q *Queue) Get(ctx context.Context, consistency Consistency) (QueueInfo, error) {
	request := &synodpb.GetQueueRequest{Name: q.name, Consistency: q.client.wire(consistency)}
	response, err := queueRequest(ctx, q, consistency.validate(), q.client.queues.GetQueue, request)
	if err != nil {
		return QueueInfo{}, err
	}
	return queueInfoOf(response.GetQueue()), nil
}

// Queues returns all queues and their states, by name.
func (c *Client) Queues(ctx context.Context, consistency Consistency) ([]QueueInfo, error) {
	request := &synodpb.ListQueuesRequest{Consistency: c.wire(consistency)}
	response, err := queueRequest(ctx, c.Queue(""), consistency.validate(), c.queues.ListQueues, request)
	var list []QueueInfo
	for _, wire := range response.GetQueues() {
		list = append(list, queueInfoOf(wire))
	}
	return list, err
}

// Delete deletes the queue with its dead letters, if it exists. The entries stay in the log.
func (q *Queue) Delete(ctx context.Context) error {
	_, err := queueRequest(ctx, q, nil, q.client.queues.DeleteQueue, &synodpb.DeleteQueueRequest{Name: q.name})
	if err == nil {
		q.client.declarations.remove(q.name)
	}
	return err
}
