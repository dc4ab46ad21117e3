// The replica that ../measure.py describes, in Go.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

var block = make([]byte, 1<<20)

// blocks is a snapshot of so many mebibytes.
type blocks int64

func (b blocks) WriteTo(w io.Writer) (int64, error) {
	for done := range int64(b) {
		if n, err := w.Write(block); err != nil {
			return done*int64(len(block)) + int64(n), err
		}
	}
	return int64(b) * int64(len(block)), nil
}

type large struct{ mebibytes int64 }

func (l *large) Apply(entry synod.Entry) (result any, err error) {
	if number, ok := bytes.CutPrefix(entry.Payload, []byte("grow ")); ok {
		l.mebibytes, err = strconv.ParseInt(string(number), 10, 64)
	}
	return nil, err
}

func (l *large) Snapshot() (io.WriterTo, error) { return blocks(l.mebibytes), nil }
func (l *large) Digest() ([]byte, error)        { return strconv.AppendInt(nil, l.mebibytes, 10), nil }

func (l *large) Restore(state io.Reader) error {
	length, err := io.Copy(io.Discard, state)
	l.mebibytes = length / int64(len(block))
	return err
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx, state := context.Background(), &large{}
	_, err := rand.Read(block)
	check(err)
	check(os.Setenv("SYNOD_SOCKET", os.Args[1]))
	client, err := synod.NewClient()
	check(err)
	replica, err := machine.Start(ctx, client, state)
	check(err)
	check(replica.WaitUntilCurrent(ctx))
	check(replica.Query(ctx, func() { fmt.Println(state.mebibytes) }))
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var longest time.Duration
		for began, end := time.Now(), time.Now().Add(time.Second); began.Before(end); began = time.Now() {
			_, err := replica.Propose(ctx, []byte("command"))
			check(err)
			longest = max(longest, time.Since(began))
		}
		fmt.Println(longest.Microseconds())
	}
}
