package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"testing"
	"time"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

// The test starts itself as the program.
func TestMain(m *testing.M) {
	if os.Getenv("KV_PROGRAM") != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// start runs the program beside a member, and returns its URL when it listens.
func start(ctx context.Context, t *testing.T, socket string) string {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := free.Addr().String()
	_ = free.Close()
	program := exec.CommandContext(ctx, os.Args[0], address)
	program.Env = append(os.Environ(), "KV_PROGRAM=1", "SYNOD_SOCKET="+socket)
	program.Stderr = os.Stderr
	if err := program.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- program.Wait() }()
	t.Cleanup(func() {
		_ = program.Process.Kill()
		<-ended
	})
	for {
		connection, err := net.Dial("tcp", address)
		if err == nil {
			_ = connection.Close()
			return "http://" + address
		}
		select {
		case err := <-ended:
			ended <- err
			t.Fatalf("the program ended: %v", err)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// call makes a request that must succeed, and returns the response.
func call(ctx context.Context, t *testing.T, method, url string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %s: %s %v", method, url, response.Status, body, err)
	}
	return string(body)
}

func TestAnUnknownCommandIsNotSkipped(t *testing.T) {
	values := store{}
	_, err := values.Apply(synod.Entry{Payload: []byte(`{"half": "set", "other": 1}`)})
	if err == nil || errors.Is(err, machine.ErrInvalidEntry) || len(values) > 0 {
		t.Errorf("it gave %v, and left %v", err, values)
	}
}

// What one replica has taken the others show, across a killed leader.
func TestKilledLeader(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cluster := synodtest.Start(t, 3)
	var replicas []string
	for _, socket := range cluster.Sockets {
		replicas = append(replicas, start(ctx, t, socket))
	}
	// Entries that are no commands are skipped, and change nothing.
	for _, foreign := range []string{"hello", "null", `{"half": "set", "other":`} {
		if _, err := cluster.Client(0).Append(ctx, []byte(foreign)); err != nil {
			t.Fatal(err)
		}
	}
	if value := call(ctx, t, http.MethodGet, replicas[0]+"/half"); value != "" {
		t.Errorf("an invalid entry set %q", value)
	}
	leader := cluster.Leader()
	writer, reader := replicas[(leader+1)%3], replicas[(leader+2)%3]
	for count := range 100 {
		if count == 50 {
			cluster.Kill(leader)
		}
		call(ctx, t, http.MethodPut, fmt.Sprintf("%s/count/%d", writer, count))
		if value := call(ctx, t, http.MethodGet, reader+"/count"); value != fmt.Sprint(count) {
			t.Fatalf("the other replica has %q after %d was written", value, count)
		}
	}
	cluster.Restart(leader)
	if value := call(ctx, t, http.MethodGet, replicas[leader]+"/count"); value != "99" {
		t.Errorf("the replica whose member was killed has %q", value)
	}
}
