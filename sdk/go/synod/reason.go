package synod

// Reason says why a request failed. It is an error itself, so that a program can test for it:
//
//	if errors.Is(err, synod.ErrCompacted) { ... }
//
// docs/operate/troubleshooting.md, "Error reasons", says what to do about each.
type Reason string

// Error returns the reason's word.
func (r Reason) Error() string { return string(r) }

// The reasons that an application can get. A later version may add others.
const (
	ErrNoLeader Reason = "NO_LEADER"
	// ErrUndecided is one of the reasons for the outcome [ErrOutcomeUnknown]: test for that one.
	ErrUndecided       Reason = "OUTCOME_UNKNOWN"
	ErrDeadline        Reason = "DEADLINE"
	ErrBehind          Reason = "BEHIND"
	ErrSequenceGap     Reason = "SEQUENCE_GAP"
	ErrNotActive       Reason = "NOT_ACTIVE"
	ErrCompacted       Reason = "COMPACTED"
	ErrBeyondTail      Reason = "BEYOND_TAIL"
	ErrBackpressure    Reason = "BACKPRESSURE"
	ErrDiskFull        Reason = "DISK_FULL"
	ErrInvalid         Reason = "INVALID"
	ErrDamaged         Reason = "DAMAGED"
	ErrInternal        Reason = "INTERNAL"
	ErrOtherLog        Reason = "OTHER_LOG"
	ErrFenced          Reason = "FENCED"
	ErrConditionFailed Reason = "CONDITION_FAILED"
	ErrLeaseLost       Reason = "LEASE_LOST"
	ErrQuotaExceeded   Reason = "QUOTA_EXCEEDED"
	// ErrDemoted: another log takes over from this one. Writes are retried until their deadline.
	ErrDemoted Reason = "DEMOTED"
	// ErrLogMoved: another log has taken over. It ends subscriptions and workers.
	ErrLogMoved Reason = "LOG_MOVED"
	// ErrUnauthenticated and ErrPermissionDenied are not retried; a later request may succeed.
	ErrUnauthenticated  Reason = "UNAUTHENTICATED"
	ErrPermissionDenied Reason = "PERMISSION_DENIED"
	// ErrDiverged: the replica's state differs from that of the others at [Error.Conflict], or its release was stopped for that.
	ErrDiverged Reason = "DIVERGED"
	// ErrClosed: the client or the replica is closed.
	ErrClosed Reason = "CLOSED"
	// ErrTransport: the request or its response was lost.
	ErrTransport Reason = "TRANSPORT"

	// These come with a [Resource].
	ErrUnavailable Reason = "UNAVAILABLE"
	ErrInterrupted Reason = "INTERRUPTED"
	ErrNoCapacity  Reason = "NO_CAPACITY"
	ErrForgotten   Reason = "FORGOTTEN"
	ErrNotFound    Reason = "NOT_FOUND"
	ErrConflict    Reason = "CONFLICT"
	ErrTooMany     Reason = "TOO_MANY"
	ErrTooLarge    Reason = "TOO_LARGE"
)

// Resource says what a failure is about, where its reason can apply to several things. A program can test for it too:
//
//	if errors.Is(err, synod.ErrLeaseLost) && errors.Is(err, synod.ResourceLock) { ... }
type Resource string

// Error returns the resource's word.
func (r Resource) Error() string { return string(r) }

// The resources. A later version may add others.
const (
	ResourceRequest       Resource = "REQUEST"
	ResourceEntry         Resource = "ENTRY"
	ResourceIndex         Resource = "INDEX"
	ResourceKey           Resource = "KEY"
	ResourceSession       Resource = "SESSION"
	ResourceSequence      Resource = "SEQUENCE"
	ResourceSubscription  Resource = "SUBSCRIPTION"
	ResourceConsumer      Resource = "CONSUMER"
	ResourceQueue         Resource = "QUEUE"
	ResourceJob           Resource = "JOB"
	ResourceLock          Resource = "LOCK"
	ResourceSchedule      Resource = "SCHEDULE"
	ResourceCheckpoint    Resource = "CHECKPOINT"
	ResourceTransfer      Resource = "TRANSFER"
	ResourceConnection    Resource = "CONNECTION"
	ResourceToken         Resource = "TOKEN"
	ResourceDisk          Resource = "DISK"
	ResourceMember        Resource = "MEMBER"
	ResourceLearner       Resource = "LEARNER"
	ResourceLeadership    Resource = "LEADERSHIP"
	ResourceConfiguration Resource = "CONFIGURATION"
	ResourcePendingChange Resource = "PENDING_CHANGE"
	ResourceSettings      Resource = "SETTINGS"
	ResourceFormatLevel   Resource = "FORMAT_LEVEL"
	ResourceDemotion      Resource = "DEMOTION"
	ResourceMachine       Resource = "MACHINE"
)

// Outcome says what is known of an append that failed. It is an error itself, so that a program can test for it:
//
//	if errors.Is(err, synod.ErrNotAppended) { ... }
type Outcome string

// Error returns the outcome's word.
func (o Outcome) Error() string { return string(o) }

const (
	// ErrNotAppended: nothing of this append is in the log, and nothing will be. Appending again cannot duplicate it.
	ErrNotAppended Outcome = "NOT_APPENDED"
	// ErrOutcomeUnknown: the entries may be in the log, or may get there yet. Only a retry with the same key is safe.
	ErrOutcomeUnknown Outcome = "UNKNOWN"
)
