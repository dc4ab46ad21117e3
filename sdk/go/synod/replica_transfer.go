package synod

import (
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"time"

	"google.golang.org/grpc"

	"synod.dev/sdk/go/synodpb"
)

// Fetch returns the state of the checkpoint that an instruction names. Close it in any case.
func (l *ReplicaLink) Fetch(ctx context.Context, checkpoint *synodpb.Checkpoint) (*State, error) {
	index := checkpoint.GetIndex()
	// A sequential read lets a replica start without a leader.
	state, err := l.client.fetch(ctx, l.replica.Name, &index, checkpoint.GetDigest(), Sequential)
	if errors.Is(err, ErrNotFound) {
		// A remote client's transfers may reach another member than its stream, and that member may lag.
		return l.client.fetch(ctx, l.replica.Name, &index, checkpoint.GetDigest(), Linearizable)
	}
	return state, err
}

// Upload saves what write writes as a checkpoint, without holding more than a chunk in memory. The state can be written only
// once, so a broken transfer does not resume. If write fails, nothing is saved, and Upload returns its error.
func (l *ReplicaLink) Upload(ctx context.Context, begin *synodpb.SaveBegin, write func(io.Writer) error) (Checkpoint, error) {
	ctx, progress, done := l.client.watchProgress(ctx, 0)
	defer done()
	stream, err := l.client.checkpoints.SaveCheckpoint(ctx)
	if err != nil {
		return Checkpoint{}, transferFailed(ctx, err)
	}
	state := &upload{ctx: ctx, stream: stream, progress: progress, hash: sha256.New(), chunk: make([]byte, 0, chunkBytes)}
	begin.Name = l.replica.Name
	if err := state.send(&synodpb.SaveCheckpointRequest{Part: &synodpb.SaveCheckpointRequest_Begin{Begin: begin}}); err != nil {
		return Checkpoint{}, err
	}
	if err := write(state); err != nil {
		return Checkpoint{}, err
	}
	return state.finish()
}

// RetryUpload repeats an attempt to save a checkpoint after every error that can pass, until the context ends or the attempts
// have failed for as long as a transfer may stall.
func (l *ReplicaLink) RetryUpload(ctx context.Context, attempt func() (Checkpoint, error)) (Checkpoint, error) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	for delays := newBackoff(); ; {
		saved, err := attempt()
		// A failure of the machine may wrap the error of some other request, so this does not unwrap.
		failure, isRequest := err.(*Error)
		if !isRequest {
			return saved, err
		}
		if err := delays.wait(ctx, failure); err != nil {
			return Checkpoint{}, err
		}
	}
}

func transferFailed(ctx context.Context, err error) *Error {
	if ctx.Err() != nil {
		return interrupted(ctx)
	}
	return failed(err)
}

// upload is a writer that sends its bytes to the member in chunks.
type upload struct {
	ctx      context.Context
	stream   grpc.ClientStreamingClient[synodpb.SaveCheckpointRequest, synodpb.SaveCheckpointResponse]
	progress *progress
	hash     hash.Hash
	length   uint64
	// chunk collects the bytes of the next message.
	chunk []byte
	// err is returned by every call after a failure.
	err error
}

func (u *upload) Write(part []byte) (written int, err error) {
	for written < len(part) && u.err == nil {
		count := min(len(part)-written, chunkBytes-len(u.chunk))
		u.chunk = append(u.chunk, part[written:written+count]...)
		written += count
		if len(u.chunk) == chunkBytes {
			u.flush()
		}
	}
	return written, u.err
}

// flush sends the collected bytes. A failure stays in err.
func (u *upload) flush() {
	u.hash.Write(u.chunk)
	u.length += uint64(len(u.chunk))
	_ = u.send(&synodpb.SaveCheckpointRequest{Part: &synodpb.SaveCheckpointRequest_Chunk{Chunk: u.chunk}})
	u.chunk = u.chunk[:0]
}

func (u *upload) send(part *synodpb.SaveCheckpointRequest) error {
	if u.err != nil {
		return u.err
	}
	err := u.stream.Send(part)
	if err == nil {
		u.progress.note()
		return nil
	}
	if err == io.EOF {
		// If the member takes no more, its response says why.
		if _, rejection := u.stream.CloseAndRecv(); rejection != nil {
			err = rejection
		}
	}
	u.err = transferFailed(u.ctx, err)
	return u.err
}

func (u *upload) finish() (Checkpoint, error) {
	if len(u.chunk) > 0 {
		u.flush()
	}
	// The member now replicates the state, which takes longer the larger it is.
	u.progress.timeout += time.Duration(u.length/slowest) * time.Second
	finish := &synodpb.SaveFinish{Length: u.length, Digest: u.hash.Sum(nil)}
	if err := u.send(&synodpb.SaveCheckpointRequest{Part: &synodpb.SaveCheckpointRequest_Finish{Finish: finish}}); err != nil {
		return Checkpoint{}, err
	}
	response, err := u.stream.CloseAndRecv()
	if err != nil {
		return Checkpoint{}, transferFailed(u.ctx, err)
	}
	saved, failure := checkpointOf(response.GetCheckpoint())
	if failure != nil {
		return Checkpoint{}, failure
	}
	return saved, nil
}
