package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"

	"synod.dev/sdk/go/synodtest"
)

// The test starts itself as the program, and the program starts it as the command.
func TestMain(m *testing.M) {
	switch os.Getenv("SINGLETON_TEST") {
	case "program":
		os.Setenv("SINGLETON_TEST", "command")
		main()
	case "command":
		work()
	default:
		os.Exit(m.Run())
	}
}

// work says that it runs, unless another one does: the kernel frees the lock when its process is dead.
func work() {
	file, err := os.OpenFile(os.Args[1], os.O_RDWR, 0)
	if err == nil {
		err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	}
	if err != nil {
		fmt.Println("another one runs:", err)
		os.Exit(1)
	}
	fmt.Println("runs")
	time.Sleep(time.Hour)
	runtime.KeepAlive(file)
}

// outputLine is a line printed by the command that runs with a member.
type outputLine struct {
	member int
	line   string
}

// start runs the program beside a member.
func start(ctx context.Context, t *testing.T, member int, socket, file string, output chan<- outputLine) {
	ctx, cancel := context.WithCancel(ctx)
	program := exec.CommandContext(ctx, os.Args[0], "-lease", "4s", os.Args[0], file)
	program.Env = append(os.Environ(), "SINGLETON_TEST=program", "SYNOD_SOCKET="+socket)
	program.Cancel = func() error { return program.Process.Signal(syscall.SIGTERM) }
	program.Stderr = os.Stderr
	stdout, err := program.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := program.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			output <- outputLine{member, lines.Text()}
		}
		_ = program.Wait()
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
}

// The command runs beside the leader. When that is paused or killed, it runs beside the next one, and never twice.
func TestPausedAndKilledLeader(t *testing.T) {
	cluster := synodtest.Start(t, 3)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	output := make(chan outputLine, 100)
	file := t.TempDir() + "/lock"
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for member, socket := range cluster.Sockets {
		start(ctx, t, member, socket, file, output)
	}
	// next waits until the command runs beside another member.
	next := func(before int) int {
		t.Helper()
		for {
			select {
			case outputLine := <-output:
				if outputLine.line != "runs" {
					t.Fatalf("member %d: %s", outputLine.member, outputLine.line)
				}
				if outputLine.member != before {
					return outputLine.member
				}
			case <-ctx.Done():
				t.Fatal("the command runs beside no other member")
			}
		}
	}
	first := next(-1)
	if leader := cluster.Leader(); leader != first {
		t.Errorf("the command runs beside member %d, and %d leads", first, leader)
	}
	// A paused member says nothing, not even that it does not lead any more: the lease ends the command there.
	cluster.Pause(first)
	second := next(first)
	cluster.Resume(first)
	cluster.Kill(second)
	next(second)
}
