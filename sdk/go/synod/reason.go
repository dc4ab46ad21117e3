package synod

// Reason says why a request failed. It is an error itself, so that a program can test for it:
//
//	if errors.Is(err, synod.ErrCompacted) { ... }
//
// docs/guides/troubleshooting.md, "Error reasons", says what to do about each.
type Reason string

// Error returns the reason's word.
func (r Reason) Error() string { return string(r) }

// The reasons that an application can get. A later version may add others.
const (
	ErrNoLeader Reason = "NO_LEADER"
	// ErrUndecided is one of the reasons for the outcome [ErrOutcomeUnknown]: test for that one.
	ErrUndecided          Reason = "OUTCOME_UNKNOWN"
	ErrDeadline           Reason = "DEADLINE"
	ErrStopping           Reason = "STOPPING"
	ErrBehind             Reason = "BEHIND"
	ErrSessionExpired     Reason = "SESSION_EXPIRED"
	ErrSequenceGap        Reason = "SEQUENCE_GAP"
	ErrSequenceForgotten  Reason = "SEQUENCE_FORGOTTEN"
	ErrKeyExpired         Reason = "KEY_EXPIRED"
	ErrKeyReused          Reason = "KEY_REUSED"
	ErrTooManySessions    Reason = "TOO_MANY_SESSIONS"
	ErrNotActive          Reason = "NOT_ACTIVE"
	ErrCompacted          Reason = "COMPACTED"
	ErrBeyondTail         Reason = "BEYOND_TAIL"
	ErrUnknownConsumer    Reason = "UNKNOWN_CONSUMER"
	ErrTooManyConsumers   Reason = "TOO_MANY_CONSUMERS"
	ErrSuperseded         Reason = "SUPERSEDED"
	ErrNoCheckpoint       Reason = "NO_CHECKPOINT"
	ErrNoSource           Reason = "NO_SOURCE"
	ErrMismatch           Reason = "MISMATCH"
	ErrOffset             Reason = "OFFSET"
	ErrStalled            Reason = "STALLED"
	ErrChunkTooLarge      Reason = "CHUNK_TOO_LARGE"
	ErrDisk               Reason = "DISK"
	ErrBackpressure       Reason = "BACKPRESSURE"
	ErrDiskFull           Reason = "DISK_FULL"
	ErrEntryTooLarge      Reason = "ENTRY_TOO_LARGE"
	ErrRequestTooLarge    Reason = "REQUEST_TOO_LARGE"
	ErrSubscribers        Reason = "SUBSCRIBERS"
	ErrConnections        Reason = "CONNECTIONS"
	ErrEmptyRequest       Reason = "EMPTY_REQUEST"
	ErrInvalid            Reason = "INVALID"
	ErrMalformed          Reason = "MALFORMED"
	ErrIndex              Reason = "INDEX"
	ErrConsistency        Reason = "CONSISTENCY"
	ErrRequestID          Reason = "REQUEST_ID"
	ErrUID                Reason = "UID"
	ErrDamaged            Reason = "DAMAGED"
	ErrDiskUnavailable    Reason = "DISK_UNAVAILABLE"
	ErrUnreadable         Reason = "UNREADABLE"
	ErrInternal           Reason = "INTERNAL"
	ErrFormatLevel        Reason = "FORMAT_LEVEL"
	ErrInvalidName        Reason = "INVALID_NAME"
	ErrSlowReader         Reason = "SLOW_READER"
	ErrOtherLog           Reason = "OTHER_LOG"
	ErrFenced             Reason = "FENCED"
	ErrConditionFailed    Reason = "CONDITION_FAILED"
	ErrLeaseLost          Reason = "LEASE_LOST"
	ErrUnknownQueue       Reason = "UNKNOWN_QUEUE"
	ErrQueueExists        Reason = "QUEUE_EXISTS"
	ErrTooManyQueues      Reason = "TOO_MANY_QUEUES"
	ErrTooManyCheckpoints Reason = "TOO_MANY_CHECKPOINTS"
	ErrQuotaExceeded      Reason = "QUOTA_EXCEEDED"
	ErrLockLost           Reason = "LOCK_LOST"
	ErrTooManyLocks       Reason = "TOO_MANY_LOCKS"
	ErrUnknownSchedule    Reason = "UNKNOWN_SCHEDULE"
	ErrTooManySchedules   Reason = "TOO_MANY_SCHEDULES"
	// ErrDemoted: another log takes over from this one. Writes are retried until their deadline.
	ErrDemoted Reason = "DEMOTED"
	// ErrLogMoved: another log has taken over. It ends subscriptions and workers.
	ErrLogMoved Reason = "LOG_MOVED"
	// ErrUnauthenticated and ErrPermissionDenied are not retried; a later request may succeed.
	ErrUnauthenticated  Reason = "UNAUTHENTICATED"
	ErrPermissionDenied Reason = "PERMISSION_DENIED"
	ErrTokenExpired     Reason = "TOKEN_EXPIRED"
	ErrKeysUnavailable  Reason = "KEYS_UNAVAILABLE"
	// ErrUnreachable: the proxy cannot connect to any member; the message says why.
	ErrUnreachable Reason = "UNREACHABLE"
	// ErrClosed: the client or the replica is closed.
	ErrClosed Reason = "CLOSED"
	// ErrTransport: the request or its response was lost.
	ErrTransport Reason = "TRANSPORT"
	// ErrOutOfOrder: the member sent an entry other than the next one.
	ErrOutOfOrder Reason = "OUT_OF_ORDER"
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
	// ErrOutcomeUnknown: the entries may be in the log, or may get there yet. Read the log before you append them again.
	ErrOutcomeUnknown Outcome = "UNKNOWN"
)
