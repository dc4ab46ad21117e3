package synod

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"synod.dev/sdk/go/synodpb"
)

// Error is the error of every failed request. errors.Is compares it with a [Reason], a [Resource], an [Outcome] and
// [ErrInvalidArgument], and with context.Canceled and context.DeadlineExceeded if the context ended the request, or
// would have before the next retry.
type Error struct {
	// Reason says why, for programs. It is empty for an invalid argument.
	Reason Reason
	// Resource says what the failure is about. It is empty if the reason says enough.
	Resource Resource
	// Message says why and what to do, for people.
	Message string
	// Outcome says what is known of an append. It is empty for other requests.
	Outcome Outcome
	// RetryAfter is when to retry at the earliest, if the member gave a hint.
	RetryAfter time.Duration
	// Tail is the last index, for ErrBeyondTail and ErrBehind.
	Tail uint64
	// FirstIndex is the first index that can still be read, for ErrCompacted.
	FirstIndex uint64
	// Checkpoint is the index of the newest checkpoint, for ErrConflict, and for ErrCompacted if there is one.
	Checkpoint uint64
	// Conflict is the index of an entry that matches the condition, for ErrConditionFailed; 0 if there is none, but the
	// stream never had the expected version. For ErrDiverged, and ErrConflict with ResourceMachine, it is the index at which
	// the replica has stopped.
	Conflict uint64
	// canReload is set if a copy of a state is out of date: whether a read from the beginning can replace it.
	canReload *bool
	// Metadata has all details of the reason, by their names in docs/reference/api.md.
	Metadata map[string]string

	code  codes.Code
	cause error
}

// unknownOutcome replaces the advice of a member, which is about one attempt and may be wrong for the append as a whole.
const unknownOutcome = "it may have been appended, and a retry may append it twice unless both have the same idempotency key"

func (e *Error) Error() string {
	text := fmt.Sprintf("%s (%s)", e.Message, e.Reason)
	if e.Resource != "" {
		text = fmt.Sprintf("%s (%s/%s)", e.Message, e.Reason, e.Resource)
	}
	switch {
	case e.cause == ErrInvalidArgument:
		return "synod: invalid argument: " + e.Message
	case e.Outcome == ErrNotAppended:
		return "synod: not appended: " + text
	case e.Outcome == ErrOutcomeUnknown && e.Reason == ErrUndecided:
		return fmt.Sprintf("synod: %s (%s)", unknownOutcome, e.Reason)
	case e.Outcome == ErrOutcomeUnknown:
		return fmt.Sprintf("synod: %s. The cause: %s", unknownOutcome, text)
	}
	return "synod: " + text
}

// Is compares the error with a Reason, a Resource or an Outcome.
func (e *Error) Is(target error) bool {
	switch target := target.(type) {
	case Reason:
		return e.Reason == target
	case Resource:
		return e.Resource == target && target != ""
	case Outcome:
		return e.Outcome == target && target != ""
	}
	return target == context.DeadlineExceeded && e.Reason == ErrDeadline && e.Resource != ResourceTransfer
}

// Unwrap returns the context's error if that ended the request, and the system's if the state of a checkpoint could not be
// read.
func (e *Error) Unwrap() error { return e.cause }

func fromFailure(failure *synodpb.Failure) *Error {
	err := &Error{
		Reason:     Reason(strings.TrimPrefix(failure.GetReason().String(), "REASON_")),
		Message:    failure.GetMessage(),
		RetryAfter: failure.GetRetryAfter().AsDuration(),
		Tail:       failure.GetTail(),
		FirstIndex: failure.GetFirstIndex(),
		Checkpoint: failure.GetCheckpoint(),
		Conflict:   failure.GetConflict(),
		canReload:  failure.CanReload,
		Metadata:   map[string]string{},
		code:       codes.Code(failure.GetCode()),
	}
	for name, value := range map[string]*uint64{
		"tail":              failure.Tail,
		"first_index":       failure.FirstIndex,
		"expected_sequence": failure.ExpectedSequence,
		"checkpoint":        failure.Checkpoint,
		"next":              failure.Next,
		"fencing_epoch":     failure.FencingEpoch,
		"conflict":          failure.Conflict,
	} {
		if value != nil {
			err.Metadata[name] = strconv.FormatUint(*value, 10)
		}
	}
	if failure.GetResource() != synodpb.Resource_RESOURCE_UNSPECIFIED {
		err.Resource = Resource(strings.TrimPrefix(failure.GetResource().String(), "RESOURCE_"))
	}
	if failure.GetOutcome() != synodpb.Outcome_OUTCOME_UNSPECIFIED {
		err.Outcome = Outcome(strings.TrimPrefix(failure.GetOutcome().String(), "OUTCOME_"))
		err.Metadata["outcome"] = string(err.Outcome)
	}
	if failure.GetState() != synodpb.MemberState_MEMBER_STATE_UNSPECIFIED {
		err.Metadata["state"] = stateName(failure.GetState())
	}
	return err
}

// local returns an error that the client detected.
func local(reason Reason, format string, args ...any) *Error {
	err := &Error{Reason: reason, Message: fmt.Sprintf(format, args...), Metadata: map[string]string{}}
	switch reason {
	case ErrTransport:
		err.code = codes.Unavailable
	case ErrDeadline:
		err.code = codes.DeadlineExceeded
	case ErrBackpressure, ErrTooLarge:
		err.code = codes.ResourceExhausted
	case ErrDamaged:
		err.code = codes.DataLoss
	default:
		err.code = codes.Internal
	}
	return err
}

func closed() *Error { return local(ErrClosed, "the client is closed: create a new one") }

func outOfOrder(got, due uint64) *Error {
	return local(ErrInternal, "the member sent entry %d instead of %d", got, due).about(ResourceIndex)
}

// dialError matches what gRPC puts around the cause of a failed connection.
var dialError = regexp.MustCompile(`^.*Error while dialing: (.*)"$`)

// failed converts the error of a gRPC call or a context.
func failed(err error) *Error {
	if known, ok := errors.AsType[*Error](err); ok {
		return known
	}
	rpcStatus, ok := status.FromError(err)
	if !ok {
		rpcStatus = status.FromContextError(err)
	}
	for _, detail := range rpcStatus.Details() {
		if failure, ok := detail.(*synodpb.Failure); ok {
			return fromFailure(failure)
		}
	}
	if rpcStatus.Code() == codes.DeadlineExceeded {
		return local(ErrDeadline, "no response came before the deadline")
	}
	transport := local(ErrTransport, "%s", dialError.ReplaceAllString(rpcStatus.Message(), "$1"))
	transport.code = rpcStatus.Code()
	return transport
}

// with returns a copy that has the outcome of an append.
func (e *Error) with(outcome Outcome) *Error {
	other := *e
	other.Outcome = outcome
	other.Metadata = maps.Clone(e.Metadata)
	other.Metadata["outcome"] = string(outcome)
	return &other
}

// about returns a copy that has a resource.
func (e *Error) about(resource Resource) *Error {
	other := *e
	other.Resource = resource
	return &other
}

// because returns a copy that unwraps to cause.
func (e *Error) because(cause error) *Error {
	other := *e
	other.cause = cause
	return &other
}

// retryable reports whether a stream may resume after this error, and an idempotent request be retried.
func (e *Error) retryable() bool {
	if e.Reason == ErrTransport {
		return e.code == codes.Unavailable || e.code == codes.Unknown || e.code == codes.Canceled || e.code == codes.Internal
	}
	// The code decides for a reason that this version does not know.
	return slices.Contains(retryReasons, e.Reason) ||
		e.code == codes.Unavailable || e.code == codes.Aborted || e.code == codes.DeadlineExceeded
}

// final reports whether this error ends a subscription or a worker. They wait out every other one.
func (e *Error) final() bool { return !e.retryable() && !slices.Contains(waitReasons, e.Reason) }

// endsAppends reports whether this error of the append stream fails all appends that wait for it.
func (e *Error) endsAppends() bool {
	return e.Reason == ErrOtherLog || e.Reason == ErrUnauthenticated || e.Reason == ErrPermissionDenied
}

// after returns the error to report when e follows previous, which may be nil. A proxy that is still dialing says nothing;
// the cause of its previous failure says more. So does an earlier refusal of a command, which names the pod that cannot apply it.
func (e *Error) after(previous *Error) *Error {
	if e.Reason == ErrDeadline && previous != nil && previous.Reason == ErrUnavailable &&
		(previous.Resource == ResourceConnection || previous.Resource == ResourceMachine) {
		return previous
	}
	return e
}

// afterAttempt is after, for an attempt with the given timeout. The last attempt may be too short for a response; then the
// previous one says why the request failed.
func (e *Error) afterAttempt(previous *Error, timeout time.Duration) *Error {
	if e.Reason == ErrDeadline && previous != nil && timeout < shortTimeout {
		return previous
	}
	return e.after(previous)
}

func stateName(state synodpb.MemberState) string {
	return strings.TrimPrefix(state.String(), "MEMBER_STATE_")
}
