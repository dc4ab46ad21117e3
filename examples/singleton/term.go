package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"synod.dev/sdk/go/synod"
)

// term is one leadership of the local member, during which this process may run the command.
//
// The log rejects an append that is fenced with an older epoch. So a successful append proves that no other member led
// when it was sent, and extends the lease from that moment. After its first append, the next leader's process waits for
// longer than a lease. By then the command here has been killed, even if this process is partitioned.
type term struct {
	epoch   uint64
	lease   time.Duration
	command []string
}

// serve runs the command until the context ends or another member leads.
func (t term) serve(ctx context.Context, client *synod.Client) {
	for ctx.Err() == nil {
		err := t.hold(ctx, client)
		if errors.Is(err, synod.ErrFenced) {
			return
		}
		if ctx.Err() != nil {
			return
		}
		log.Printf("the lease is over, retrying: %v", err)
		select {
		case <-time.After(t.lease / 4):
		case <-ctx.Done():
		}
	}
}

// hold runs the command for as long as the lease is extended.
func (t term) hold(ctx context.Context, client *synod.Client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	expiry := time.AfterFunc(t.lease, cancel)
	defer expiry.Stop()
	extend := func() error {
		sent := time.Now()
		_, err := client.Append(ctx, fmt.Appendf(nil, `{"singleton": %d}`, t.epoch), synod.WithFence(t.epoch))
		if err == nil {
			expiry.Reset(time.Until(sent.Add(t.lease)))
		}
		return err
	}
	if err := extend(); err != nil {
		return err
	}
	// Wait out the previous leader's lease, plus half a lease for clock drift and for its processes to exit.
	free := time.After(t.lease + t.lease/2)
	due := time.NewTicker(t.lease / 4)
	defer due.Stop()
	var ended chan error
	for {
		var err error
		select {
		case <-free:
			ended = make(chan error, 1)
			go func() { ended <- t.run(ctx) }()
		case err := <-ended:
			if ctx.Err() == nil {
				exit(err)
			}
			return err
		case <-due.C:
			err = extend()
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			cancel()
			if ended != nil {
				<-ended
			}
			return err
		}
	}
}

// run runs the command until it ends, or kills it and what it started when the context ends.
func (t term) run(ctx context.Context) error {
	// The kernel kills the command when the thread that started it exits, even if this process is killed.
	runtime.LockOSThread()
	command := exec.CommandContext(ctx, t.command[0], t.command[1:]...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	command.Env = append(os.Environ(), fmt.Sprint("FENCING_EPOCH=", t.epoch))
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) }
	return command.Run()
}

// exit exits with the command's status.
func exit(err error) {
	var status *exec.ExitError
	if errors.As(err, &status) && status.Exited() {
		os.Exit(status.ExitCode())
	}
	if err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}
