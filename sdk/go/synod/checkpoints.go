package synod

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"io"
	"time"

	"google.golang.org/grpc"

	"synod.dev/sdk/go/synodpb"
)

const (
	// chunkBytes is the size of one message of a state; a member accepts up to 1 MiB.
	chunkBytes = 512 << 10
	// transferTimeout fails a transfer without progress. It gets a second more for each slowest bytes of the state.
	transferTimeout = 2 * time.Minute
	slowest         = 8 << 20
	// mismatches bounds how often a state is sent again that arrived as another.
	mismatches = 2
)

// Checkpoint names a state of the application that Synod keeps.
//
// Checkpoints are saved under a name. Each application on a log needs its own, and a remote client's begins with "GRANT/". The
// empty name means "default", and for a remote client "GRANT/default".
type Checkpoint struct {
	// Index: every entry up to it is in the state.
	Index uint64
	// Length is the state's, in bytes.
	Length uint64
	// Digest is its SHA-256.
	Digest [sha256.Size]byte
}

func (c Checkpoint) wire() *synodpb.Checkpoint {
	return &synodpb.Checkpoint{Index: c.Index, Length: c.Length, Digest: c.Digest[:]}
}

func checkpointOf(wire *synodpb.Checkpoint) (Checkpoint, *Error) {
	checkpoint := Checkpoint{Index: wire.GetIndex(), Length: wire.GetLength()}
	if copy(checkpoint.Digest[:], wire.GetDigest()) != sha256.Size {
		return checkpoint, local(ErrInternal, "the member named no checkpoint")
	}
	return checkpoint, nil
}

// ListedCheckpoint is a checkpoint that the log names.
type ListedCheckpoint struct {
	Checkpoint
	// Here: it is on the disk of the member that was asked. Otherwise that member gets it from another.
	Here bool
	// ValidThrough is the last index at which the state is still the same, because its machine has had no input. It is at
	// least Index. Read the log after it.
	ValidThrough uint64
}

// Checkpoints returns the checkpoints of a name, ascending by index.
func (c *Client) Checkpoints(ctx context.Context, name string, consistency Consistency) ([]ListedCheckpoint, error) {
	if err := cmp.Or(validText("name", name), consistency.validate()); err != nil {
		return nil, err
	}
	request := &synodpb.ListCheckpointsRequest{Name: name, Consistency: c.wire(consistency)}
	response, err := retry(ctx, c, c.checkpoints.ListCheckpoints, request)
	if err != nil {
		return nil, err
	}
	list := make([]ListedCheckpoint, 0, len(response.GetCheckpoints()))
	for _, wire := range response.GetCheckpoints() {
		checkpoint, err := checkpointOf(wire.GetCheckpoint())
		if err != nil {
			return nil, err
		}
		validThrough := max(checkpoint.Index, wire.GetValidThrough())
		list = append(list, ListedCheckpoint{Checkpoint: checkpoint, Here: wire.GetHere(), ValidThrough: validThrough})
	}
	return list, nil
}

// DeleteCheckpoints deletes all checkpoints of a name, if there are any. They no longer hold back retention.
func (c *Client) DeleteCheckpoints(ctx context.Context, name string) error {
	if err := validText("name", name); err != nil {
		return err
	}
	if _, err := retry(ctx, c, c.checkpoints.DeleteCheckpoints, &synodpb.DeleteCheckpointsRequest{Name: name}); err != nil {
		return err
	}
	return nil
}

// progress ends a transfer that makes none for too long.
type progress struct {
	timer   *time.Timer
	timeout time.Duration
}

func (c *Client) watchProgress(ctx context.Context, length uint64) (context.Context, *progress, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	ctx, unlink := linked(ctx, c.ctx)
	timeout := transferTimeout + time.Duration(length/slowest)*time.Second
	timer := time.AfterFunc(timeout, func() {
		cancel(abort{local(ErrDeadline, "no progress for %s: is a quorum of members up, with free space on their disks?", timeout).about(ResourceTransfer)})
	})
	return ctx, &progress{timer: timer, timeout: timeout}, func() { timer.Stop(); unlink(); cancel(nil) }
}

func (p *progress) note() { p.timer.Reset(p.timeout) }

// SaveCheckpoint saves a state that has every entry up to index, which this client has read. It returns when a quorum of
// members has the state on disk and the log names it. The state is read twice, for its digest and to send it, and must
// not change meanwhile. A transfer that breaks resumes, until it makes no progress for two minutes or the
// context ends. To save the same state again does no harm, and sends nothing twice.
func (c *Client) SaveCheckpoint(ctx context.Context, name string, index uint64, state io.ReadSeeker) (Checkpoint, error) {
	if err := cmp.Or(validContext(ctx), validText("name", name)); err != nil {
		return Checkpoint{}, err
	}
	if state == nil {
		return Checkpoint{}, nilArgument("state")
	}
	digest := sha256.New()
	if _, err := state.Seek(0, io.SeekStart); err != nil {
		return Checkpoint{}, unreadable(err)
	}
	length, err := io.Copy(digest, state)
	if err != nil {
		return Checkpoint{}, unreadable(err)
	}
	wanted := Checkpoint{Index: index, Length: uint64(length)}
	digest.Sum(wanted.Digest[:0])

	ctx, progress, done := c.watchProgress(ctx, wanted.Length)
	defer done()
	delays := newBackoff()
	for damaged := 0; ; {
		saved, failure := c.send(ctx, name, wanted, state, progress)
		if failure == nil {
			return saved, nil
		}
		if failure.Reason == ErrInterrupted && failure.Resource == ResourceCheckpoint {
			damaged++
		}
		if damaged > mismatches {
			return Checkpoint{}, failure
		}
		if err := delays.wait(ctx, failure); err != nil {
			return Checkpoint{}, err
		}
	}
}

func unreadable(err error) *Error {
	return local(ErrInvalid, "the state cannot be read: %v", err).because(err)
}

// send sends what the member lacks.
func (c *Client) send(ctx context.Context, name string, wanted Checkpoint, state io.ReadSeeker, progress *progress) (Checkpoint, *Error) {
	there, err := c.checkpoints.GetUpload(ctx, &synodpb.GetUploadRequest{Checkpoint: wanted.wire()})
	if err != nil {
		return Checkpoint{}, failed(err)
	}
	if _, err := state.Seek(int64(there.GetBytes()), io.SeekStart); err != nil {
		return Checkpoint{}, unreadable(err)
	}
	stream, err := c.checkpoints.SaveCheckpoint(ctx)
	if err != nil {
		return Checkpoint{}, failed(err)
	}
	begin := &synodpb.SaveBegin{Name: name, Index: wanted.Index, Length: &wanted.Length, Digest: wanted.Digest[:], Offset: there.GetBytes()}
	err = stream.Send(&synodpb.SaveCheckpointRequest{Part: &synodpb.SaveCheckpointRequest_Begin{Begin: begin}})
	buffer := make([]byte, chunkBytes)
	for err == nil {
		count, broken := io.ReadFull(state, buffer)
		if count > 0 {
			chunk := &synodpb.SaveCheckpointRequest_Chunk{Chunk: buffer[:count]}
			if err = stream.Send(&synodpb.SaveCheckpointRequest{Part: chunk}); err == nil {
				progress.note()
			}
		}
		if broken == io.EOF || broken == io.ErrUnexpectedEOF {
			break
		} else if broken != nil {
			return Checkpoint{}, unreadable(broken)
		}
	}
	if err == nil {
		finish := &synodpb.SaveFinish{Length: wanted.Length, Digest: wanted.Digest[:]}
		err = stream.Send(&synodpb.SaveCheckpointRequest{Part: &synodpb.SaveCheckpointRequest_Finish{Finish: finish}})
	}
	// If the member takes no more, its response says why.
	if err != nil && err != io.EOF {
		return Checkpoint{}, failed(err)
	}
	response, err := stream.CloseAndRecv()
	if err != nil {
		return Checkpoint{}, failed(err)
	}
	return checkpointOf(response.GetCheckpoint())
}

// State is a state that is fetched: its bytes, in their order. A transfer that breaks resumes. The last
// bytes come only if the whole has the digest that the log names.
type State struct {
	// Checkpoint identifies the state.
	Checkpoint Checkpoint

	client      *Client
	name        string
	consistency Consistency
	ctx         context.Context
	progress    *progress
	done        context.CancelFunc
	stream      grpc.ServerStreamingClient[synodpb.FetchCheckpointResponse]
	hash        hash.Hash
	offset      uint64
	rest        []byte
	delays      backoff
	// err is returned by every Read after a failure.
	err *Error
}

// FetchCheckpoint returns the state at an index, or [ErrNotFound]. Close it in any case. The context bounds the reading, too.
func (c *Client) FetchCheckpoint(ctx context.Context, name string, index uint64, consistency Consistency) (*State, error) {
	return c.fetch(ctx, name, &index, nil, consistency)
}

// NewestCheckpoint returns the newest state, or [ErrNotFound] if none was saved yet. Close it in any case. The context
// bounds the reading, too.
func (c *Client) NewestCheckpoint(ctx context.Context, name string, consistency Consistency) (*State, error) {
	return c.fetch(ctx, name, nil, nil, consistency)
}

func (c *Client) fetch(ctx context.Context, name string, index *uint64, digest []byte, consistency Consistency) (*State, error) {
	if err := cmp.Or(validContext(ctx), validText("name", name), consistency.validate()); err != nil {
		return nil, err
	}
	ctx, progress, done := c.watchProgress(ctx, 0)
	state := &State{
		client: c, name: name, consistency: consistency,
		ctx: ctx, progress: progress, done: done, hash: sha256.New(), delays: newBackoff(),
	}
	for {
		err := state.open(&synodpb.FetchCheckpointRequest{Index: index, Digest: digest})
		if err == nil {
			return state, nil
		}
		if err = state.delays.wait(ctx, err); err != nil {
			done()
			return nil, err
		}
	}
}

func (s *State) open(request *synodpb.FetchCheckpointRequest) *Error {
	request.Name, request.Consistency = s.name, s.client.wire(s.consistency)
	stream, err := s.client.checkpoints.FetchCheckpoint(s.ctx, request)
	if err != nil {
		return failed(err)
	}
	head, err := stream.Recv()
	if err != nil {
		return failed(err)
	}
	checkpoint, failure := checkpointOf(head.GetCheckpoint())
	if failure != nil {
		return failure
	}
	s.Checkpoint, s.stream = checkpoint, stream
	return nil
}

// Read reads the next bytes of the state. After an error it returns the same one again.
func (s *State) Read(buffer []byte) (int, error) {
	for s.err == nil && len(s.rest) == 0 {
		if s.offset >= s.Checkpoint.Length {
			return 0, io.EOF
		}
		err := s.advance()
		if err == nil {
			s.delays = newBackoff()
			s.progress.note()
			continue
		}
		s.stream = nil
		s.err = s.delays.wait(s.ctx, err)
	}
	if s.err != nil {
		return 0, s.err
	}
	count := copy(buffer, s.rest)
	s.rest = s.rest[count:]
	return count, nil
}

func (s *State) advance() *Error {
	if s.stream == nil {
		request := &synodpb.FetchCheckpointRequest{Index: &s.Checkpoint.Index, Digest: s.Checkpoint.Digest[:], Offset: s.offset}
		if err := s.open(request); err != nil {
			return err
		}
	}
	message, err := s.stream.Recv()
	if err == io.EOF || err == nil && len(message.GetChunk()) == 0 {
		return local(ErrTransport, "the stream ended before the state")
	}
	if err != nil {
		return failed(err)
	}
	s.hash.Write(message.GetChunk())
	s.offset += uint64(len(message.GetChunk()))
	if s.offset >= s.Checkpoint.Length && (s.offset > s.Checkpoint.Length || [sha256.Size]byte(s.hash.Sum(nil)) != s.Checkpoint.Digest) {
		return local(ErrDamaged, "the bytes that came do not have the digest that the log names: fetch it again")
	}
	s.rest = message.GetChunk()
	return nil
}

// Close ends the transfer.
func (s *State) Close() error {
	s.done()
	return nil
}

func (c Checkpoint) String() string {
	return fmt.Sprintf("checkpoint at %d (%d bytes, %x)", c.Index, c.Length, c.Digest[:4])
}
