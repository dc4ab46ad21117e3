// Package testserver takes the place of the package with which Kubernetes' storage tests start etcd: see ../../build.
package testserver

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
	"synod.dev/sdk/go/synodtest"
	"synod.dev/tests/etcd/shim"
)

// NewTestConfig returns settings for RunEtcd. The tests change only the interval of progress notifications.
func NewTestConfig(testing.TB) *embed.Config { return &embed.Config{} }

// RunEtcd returns a client of a shim in front of a new log with one member.
func RunEtcd(t testing.TB, config *embed.Config) *kubernetes.Client {
	options := shim.Options{ExpireLeases: true}
	if config != nil {
		options.ProgressInterval = config.WatchProgressNotifyInterval
	}
	cluster := synodtest.Start(t, 1, synodtest.WithArgs("--log=error"))
	server := shim.Start(t, cluster.Sockets[0], options)
	// ../../run counts these lines.
	t.Log("Synod serves", t.Name())

	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{server.Endpoint}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	// The tests cast the client's interfaces to these recorders, to count requests.
	lists := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.Kubernetes, client.KV = lists, storagetesting.NewKVRecorder(client.KV, lists)
	return client
}
