package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

// The test starts itself as the program.
func TestMain(m *testing.M) {
	if os.Getenv("LOCK_PROGRAM") != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// holder is a running program.
type holder struct {
	*exec.Cmd
	t     *testing.T
	input *os.File
	lines *bufio.Scanner
	said  strings.Builder
}

func start(t *testing.T, socket, name string) *holder {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	h := &holder{Cmd: exec.CommandContext(ctx, os.Args[0], "-name", name, "-silence", "2s"), t: t}
	h.Env = append(os.Environ(), "LOCK_PROGRAM=1", "SYNOD_SOCKET="+socket)
	h.Stderr = &h.said
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	h.Stdin, h.input = reader, writer
	output, err := h.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	h.lines = bufio.NewScanner(output)
	if err := h.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cancel()
		_ = h.Wait()
		_, _ = reader.Close(), writer.Close()
	})
	return h
}

// says waits for the next line of output.
func (h *holder) says(part string) {
	h.t.Helper()
	if !h.lines.Scan() {
		_ = h.Wait()
		h.t.Fatalf("the program ended instead of saying %q: %s", part, h.said.String())
	}
	if !strings.Contains(h.lines.Text(), part) {
		h.t.Fatalf("the program said %q, not %q", h.lines.Text(), part)
	}
}

func (h *holder) write(line string) {
	if _, err := fmt.Fprintln(h.input, line); err != nil {
		h.t.Fatal(err)
	}
}

func (h *holder) signal(signal os.Signal) {
	if err := h.Process.Signal(signal); err != nil {
		h.t.Fatal(err)
	}
}

// A holder continues across a killed leader. One that was paused and replaced writes nothing any more.
func TestReplacedHolder(t *testing.T) {
	cluster := synodtest.Start(t, 3)
	leader := cluster.Leader()
	anna := start(t, cluster.Sockets[(leader+1)%3], "anna")
	anna.says("anna has the lock")
	anna.write("one")
	anna.says("one")
	cluster.Kill(leader)
	anna.write("two")
	anna.says("two")

	anna.signal(syscall.SIGSTOP)
	ben := start(t, cluster.Sockets[(leader+2)%3], "ben")
	ben.says("ben has the lock")
	ben.write("three")
	ben.says("three")

	anna.write("too late")
	anna.signal(syscall.SIGCONT)
	if anna.lines.Scan() {
		t.Errorf("the old holder said %q", anna.lines.Text())
	}
	if err := anna.Wait(); err == nil || !strings.Contains(anna.said.String(), ErrLost.Error()) {
		t.Errorf("the old holder ended with %v: %s", err, anna.said.String())
	}

	var texts []string
	for entry, err := range cluster.Client((leader + 2) % 3).Read(t.Context()) {
		var record Record
		if err == nil {
			err = json.Unmarshal(entry.Payload, &record)
		}
		if err != nil {
			t.Fatal(err)
		}
		if record.Text != "" {
			texts = append(texts, record.Text)
		}
	}
	if !slices.Equal(texts, []string{"one", "two", "three"}) {
		t.Errorf("the log has %q", texts)
	}
}

// A holder ignores foreign entries, and writes nothing into a restored log, although its expected index fits there.
func TestRestoredLog(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	ctx, client := t.Context(), cluster.Client(0)
	if _, err := client.Append(ctx, []byte("hello")); err != nil {
		t.Fatal(err)
	}
	cluster.Backup()
	anna, err := Take(ctx, client, "anna", time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	cluster.Restore()
	ben, err := Take(ctx, cluster.Client(0), "ben", time.Minute)
	if err != nil || ben.Token != anna.Token || ben.LogID == anna.LogID {
		t.Fatalf("%+v after %+v: %v", ben, anna, err)
	}
	if _, err := anna.Write(ctx, "too late"); !errors.Is(err, synod.ErrOtherLog) {
		t.Errorf("the holder in the old log: %v", err)
	}
}
