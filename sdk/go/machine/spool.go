package machine

import (
	"bytes"
	"errors"
	"io"
	"os"
)

// memory is how large a checkpoint may be before it goes to a temporary file.
const memory = 64 << 20

// spool holds a state in memory, or in a temporary file if it has more than `most` bytes.
type spool struct {
	most  int
	small bytes.Buffer
	large *os.File
}

func (s *spool) Write(part []byte) (int, error) {
	if s.large == nil && s.small.Len()+len(part) > s.most {
		file, err := os.CreateTemp("", "synod-state-")
		if err != nil {
			return 0, err
		}
		// The space is free again as soon as the file is closed.
		if err := os.Remove(file.Name()); err != nil {
			return 0, errors.Join(err, file.Close())
		}
		s.large = file
		if _, err := s.small.WriteTo(file); err != nil {
			return 0, err
		}
		s.small = bytes.Buffer{}
	}
	if s.large != nil {
		return s.large.Write(part)
	}
	return s.small.Write(part)
}

func (s *spool) reader() (io.ReadSeeker, error) {
	if s.large == nil {
		return bytes.NewReader(s.small.Bytes()), nil
	}
	_, err := s.large.Seek(0, io.SeekStart)
	return s.large, err
}

func (s *spool) close() {
	if s.large != nil {
		// It is only read from now on.
		_ = s.large.Close()
	}
}
