package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"synod.dev/tests/bench/turn"
)

const (
	startTimeout = 2 * time.Minute
	// stallTimeout is how much longer than its duration a request may take. It also bounds the bulk load.
	stallTimeout = 10 * time.Minute
)

func output(words ...string) (string, error) {
	printed, err := exec.Command(words[0], words[1:]...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(words, " "), err, printed)
	}
	return strings.TrimSpace(string(printed)), nil
}

func execute(words ...string) error {
	_, err := output(words...)
	return err
}

// retry repeats an attempt until it succeeds, and otherwise returns its last error.
func retry(attempt func() error) error {
	deadline := time.Now().Add(startTimeout)
	for {
		err := attempt()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// server is a process that can be started again with its data.
type server struct {
	words       []string
	environment []string
	logPath     string
	stopSignal  os.Signal
	process     *exec.Cmd
}

func (s *server) start() error {
	logFile, err := os.OpenFile(s.logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer logFile.Close()
	s.process = exec.Command(s.words[0], s.words[1:]...)
	// The caller's own variables must not change a server's settings.
	s.process.Env = append([]string{"PATH=" + os.Getenv("PATH")}, s.environment...)
	s.process.Stdout, s.process.Stderr = logFile, logFile
	return s.process.Start()
}

// stop ignores errors, because the process may have ended already, and its exit status only reflects the signal.
func (s *server) stop() {
	_ = s.process.Process.Signal(s.stopSignal)
	_ = s.process.Wait()
}

// pod is a running load program.
type pod struct {
	process  *exec.Cmd
	requests *json.Encoder
	results  *json.Decoder
}

func startPod(words ...string) (*pod, error) {
	process := exec.Command(words[0], words[1:]...)
	process.Stderr = os.Stderr
	input, inputErr := process.StdinPipe()
	printed, outputErr := process.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return nil, err
	}
	return &pod{process, json.NewEncoder(input), json.NewDecoder(printed)}, process.Start()
}

func (p *pod) run(request turn.Request) (turn.Result, error) {
	watchdog := time.AfterFunc(request.Duration+stallTimeout, func() { _ = p.process.Process.Kill() })
	defer watchdog.Stop()
	var result turn.Result
	if err := errors.Join(p.requests.Encode(request), p.results.Decode(&result)); err != nil {
		return result, fmt.Errorf("the pod has ended or stalled: %w", err)
	}
	if result.Error != "" {
		return result, errors.New(result.Error)
	}
	return result, nil
}

// once runs a single operation.
func (p *pod) once(work turn.Work) error {
	_, err := p.run(turn.Request{Work: work, Callers: 1, Clients: 1, Count: 1, Streams: 1})
	return err
}

func (p *pod) stop() {
	_ = p.process.Process.Kill()
	_ = p.process.Wait()
}
