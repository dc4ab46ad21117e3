package machine

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"synod.dev/sdk/go/synod"
)

// releaseBytes is the longest release that a member accepts.
const releaseBytes = 64

// Option changes how a replica works.
type Option func(*settings)

type settings struct {
	name     string
	entries  uint64
	interval time.Duration
	query    *synod.Query
	position synod.Position
	// positionTime is the time of the entry at position; zero if it is unknown.
	positionTime time.Time
	tombstones   []string
	// release is nil if neither the option nor the environment names one.
	release  *string
	onStatus func(Status)
}

// Follow makes only the matches of a query commands: other entries, and their removal, do not concern the replica. It needs
// [CheckpointName]. A release may add to the query: a proposal of the new command then waits until every live replica of that
// name can apply it.
func Follow(query synod.Query) Option { return func(s *settings) { s.query = &query } }

// ResumeAfter gives the last entry that a machine with a stored state has applied. The replica continues after it, and
// restores a checkpoint only if the log no longer has the later entries. The zero value is no position. [Start] fails with
// [synod.ErrOtherLog] if the position is of another log, or beyond this log's end.
func ResumeAfter(position synod.Position) Option { return func(s *settings) { s.position = position } }

// PositionTime gives the time of the entry of [ResumeAfter]. With it, [Start] also detects a log that was rolled back and has
// since grown past the position.
func PositionTime(applied time.Time) Option { return func(s *settings) { s.positionTime = applied } }

// CheckpointName sets the name of the replica's checkpoints: see [synod.Checkpoint].
func CheckpointName(name string) Option { return func(s *settings) { s.name = name } }

// CheckpointEvery saves a checkpoint after this many entries of input, at least 1. The default is 10,000.
func CheckpointEvery(entries uint64) Option { return func(s *settings) { s.entries = entries } }

// CheckpointInterval saves a checkpoint after this interval if there was any input. It must be more than 0; the default is 5
// minutes.
func CheckpointInterval(interval time.Duration) Option {
	return func(s *settings) { s.interval = interval }
}

// Tombstones names the categories whose deletions and erasures the machine needs although none of its commands has a tag in
// them. A machine gets those of the categories that its commands use without this option.
func Tombstones(categories ...string) Option {
	categories = slices.Clone(categories)
	return func(s *settings) { s.tombstones = append(s.tombstones, categories...) }
}

// Release identifies the application's code, in 1 to 64 bytes. If the digests of two releases differ, the newer one stops. All
// processes of one build must have the same. The default is SYNOD_RELEASE, or else a hash of the executable and the machine's type.
func Release(release string) Option { return func(s *settings) { s.release = &release } }

// OnStatus calls the listener for each change of [Replica.Status], one at a time and on a goroutine of its own. The first call
// may come before [Start] has returned. The listener may block and may call the replica. A panic in it is logged.
func OnStatus(listener func(Status)) Option { return func(s *settings) { s.onStatus = listener } }

func (s *settings) apply(options []Option) error {
	if release := os.Getenv("SYNOD_RELEASE"); release != "" {
		s.release = &release
	}
	for at, option := range options {
		if option == nil {
			return invalid(fmt.Sprintf("options[%d] is nil", at))
		}
		option(s)
	}
	return s.validate()
}

func (s *settings) validate() error {
	if s.query != nil && s.name == "" {
		return invalid("Follow needs CheckpointName, so that the replica never restores another machine's state")
	}
	if s.entries == 0 || s.interval <= 0 {
		return invalid(fmt.Sprintf("CheckpointEvery (%d) and CheckpointInterval (%v) must be more than 0", s.entries, s.interval))
	}
	if s.release != nil && (*s.release == "" || len(*s.release) > releaseBytes || !utf8.ValidString(*s.release)) {
		return invalid(fmt.Sprintf("Release or SYNOD_RELEASE must be 1 to %d bytes of UTF-8, not %q", releaseBytes, *s.release))
	}
	for _, category := range s.tombstones {
		if strings.Contains(category, ":") || !utf8.ValidString(category) {
			return invalid(fmt.Sprintf("a category of Tombstones must be UTF-8 without a colon, unlike %q", category))
		}
	}
	if !utf8.ValidString(s.position.LogID) {
		return invalid("the log id of ResumeAfter must be what LogID returned")
	}
	return nil
}
