package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"synod.dev/tests/bench/applications/delay"
)

// What the cloud profile adds.
const (
	syncDelay      = time.Millisecond
	roundTripDelay = time.Millisecond
)

// cluster is the servers of one system.
type cluster struct {
	dir     string
	isCloud bool
	// version names the servers' program, and endpoints are their addresses for clients.
	version   string
	endpoints []string
	servers   []*exec.Cmd
	relays    []net.Listener
	// syncs and messages count what the cloud profile has delayed.
	syncs, messages delay.Meter
}

func newCluster(isCloud bool) (*cluster, error) {
	dir, err := os.MkdirTemp(*dataDir, "synod-bench-")
	return &cluster{dir: dir, isCloud: isCloud}, err
}

func (c *cluster) path(format string, arguments ...any) string {
	return filepath.Join(c.dir, fmt.Sprintf(format, arguments...))
}

// lastPort is below the ephemeral ports, so no connection takes a port before its server listens.
var lastPort = 21_000

func freeAddress() string {
	for {
		lastPort++
		address := fmt.Sprint("127.0.0.1:", lastPort)
		connection, err := net.Dial("tcp", address)
		if err != nil {
			return address
		}
		connection.Close()
	}
}

// route returns the address at which other servers reach one that listens at address.
func (c *cluster) route(address string) (string, error) {
	if !c.isCloud {
		return address, nil
	}
	relay, err := delay.Relay(address, roundTripDelay/2, &c.messages)
	if err != nil {
		return "", err
	}
	c.relays = append(c.relays, relay)
	return relay.Addr().String(), nil
}

// launch starts a process with the disk of the profile.
func (c *cluster) launch(command *exec.Cmd) error {
	if c.isCloud {
		return delay.StartWithSlowSyncs(command, syncDelay, &c.syncs)
	}
	return command.Start()
}

func (c *cluster) startServer(command *exec.Cmd) error {
	logFile, err := os.OpenFile(c.path("servers.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer logFile.Close()
	command.Stdout, command.Stderr = logFile, logFile
	if command.SysProcAttr == nil {
		command.SysProcAttr = &syscall.SysProcAttr{}
	}
	command.SysProcAttr.Pdeathsig = syscall.SIGKILL
	if err := c.launch(command); err != nil {
		return err
	}
	c.servers = append(c.servers, command)
	return nil
}

// withLog adds the end of the servers' output to an error.
func (c *cluster) withLog(err error) error {
	text := readText(c.path("servers.log"))
	return fmt.Errorf("%w\n%s", err, text[max(0, len(text)-2_000):])
}

func (c *cluster) processes() (all []process) {
	for _, server := range c.servers {
		parent := process(server.Process.Pid)
		all = append(append(all, parent), parent.children()...)
	}
	return all
}

func (c *cluster) signal(signal syscall.Signal) {
	for _, process := range c.processes() {
		_ = syscall.Kill(int(process), signal) // It may have ended.
	}
}

// suspend leaves the machine to another system. Background work that remains continues in this system's next turn, and
// its dirty pages are written now.
func (c *cluster) suspend() {
	c.signal(syscall.SIGSTOP)
	syscall.Sync()
}

func (c *cluster) resume() { c.signal(syscall.SIGCONT) }

// settle lets the servers finish the background work of a bulk load, for at most half a minute.
func (c *cluster) settle() {
	c.resume()
	defer c.suspend()
	for range 30 {
		before := c.cpuTime()
		if time.Sleep(time.Second); c.cpuTime()-before < time.Second/10 {
			return
		}
	}
}

func (c *cluster) cpuTime() (sum time.Duration) {
	for _, process := range c.processes() {
		sum += process.cpuTime()
	}
	return sum
}

func (c *cluster) compilerTime() (sum time.Duration) {
	for _, server := range c.servers {
		sum += process(server.Process.Pid).compilerTime()
	}
	return sum
}

func (c *cluster) close() {
	c.signal(syscall.SIGSTOP)
	c.signal(syscall.SIGKILL)
	for _, server := range c.servers {
		_ = server.Wait() // It reports the signal.
	}
	for _, relay := range c.relays {
		relay.Close()
	}
	os.RemoveAll(c.dir)
}

// output runs a command. An error includes its standard error.
func output(command *exec.Cmd) (string, error) {
	text, err := command.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w: %s", filepath.Base(command.Path), err, exit.Stderr)
	}
	return strings.TrimSpace(string(text)), err
}

// poll repeats a step until it succeeds, for at most a minute.
func poll(ctx context.Context, step func() error) error {
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		if err := step(); err == nil || ctx.Err() != nil || time.Since(began) > time.Minute {
			return err
		}
	}
}
