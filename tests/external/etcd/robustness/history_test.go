package robustness

import (
	"context"
	"encoding/json"
	"os"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
	"synod.dev/tests/etcd/shim"
)

func init() {
	// About as long as a failover, so that some requests and watches survive one, and others time out.
	traffic.RequestTimeout = time.Second
	traffic.WatchTimeout = 1500 * time.Millisecond
}

// history is the input of etcd's validators.
type history struct {
	// Reports are the requests and responses of the clients.
	Reports []report.ClientReport
	// Persisted are the writes in the log. etcd's own tests take them from its WAL.
	Persisted []model.EtcdRequest
}

// record sends traffic to all members while a function injects faults.
func (c *cluster) record(workload traffic.Traffic, injectFaults func()) history {
	ctx, cancel := context.WithTimeout(c.t.Context(), 3*waitTimeout)
	defer cancel()
	clients := client.NewSet(identity.NewIDProvider(), time.Now())
	defer clients.Close()
	check(c.t, traffic.CheckEmptyDatabaseAtStart(ctx, zap.NewNop(), c.endpoints(), clients))

	var running sync.WaitGroup
	finish := make(chan struct{})
	profile := traffic.KeyValueVeryLow
	requests := traffic.RunTrafficLoopParam{
		QPSLimiter:                         rate.NewLimiter(rate.Limit(profile.MaximalQPS), profile.BurstableQPS),
		IDs:                                clients.IdentityProvider(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
		KeyStore:                           traffic.NewKeyStore(10, "key"),
		Storage:                            traffic.NewKubernetesStorage(),
		Finish:                             finish,
	}
	watches := traffic.RunWatchLoopParam{
		Config: traffic.WatchDefault, QPSLimiter: requests.QPSLimiter, KeyStore: requests.KeyStore, Storage: requests.Storage,
		Finish: finish, Logger: zap.NewNop(),
	}
	check(c.t, traffic.SimulateKeyValueTraffic(ctx, &running, &profile, c.endpoints(), clients, workload, requests))
	check(c.t, traffic.SimulateWatchTraffic(ctx, &running, &watches.Config, c.endpoints(), clients, workload, watches))
	injectFaults()
	close(finish)
	running.Wait()

	// The validators need a last write that has succeeded. Whatever the clients have seen is before it in the log.
	lastClient, err := clients.NewClient(c.endpoints())
	check(c.t, err)
	last, err := lastClient.Put(ctx, "end", "end")
	check(c.t, err)
	return history{Reports: clients.Reports(), Persisted: c.readLogs(ctx, last.Header.Revision)}
}

// readLogs returns the writes up to a revision, on which all members must agree.
func (c *cluster) readLogs(ctx context.Context, revision int64) (persisted []model.EtcdRequest) {
	for member, server := range c.shims {
		commits, err := server.Commits(ctx, revision)
		check(c.t, err)
		if int64(len(commits)) != revision-1 {
			c.t.Errorf("member %d has %d entries up to revision %d", member, len(commits), revision)
		}
		requests := toRequests(commits)
		if member > 0 && !reflect.DeepEqual(requests, persisted) {
			c.t.Errorf("the logs of the members %d and %d differ", member-1, member)
		}
		persisted = requests
	}
	return persisted
}

// toRequests returns requests that have the effect of the commits in etcd's model.
func toRequests(commits []shim.Commit) (requests []model.EtcdRequest) {
	granted := map[int64]bool{}
	for _, commit := range commits {
		if commit.IsRevocation {
			// The validators would attribute plain deletions to the clients' requests for the same keys.
			revoke := &model.LeaseRevokeRequest{LeaseID: commit.Events[0].PrevKv.Lease}
			requests = append(requests, model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: revoke})
			continue
		}
		txn := &model.TxnRequest{}
		for _, event := range commit.Events {
			// A grant has no entry, so it is inserted before the first use of its lease.
			if id := event.Kv.Lease; id != 0 && !granted[id] {
				granted[id] = true
				requests = append(requests, model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: id}})
			}
			txn.OperationsOnSuccess = append(txn.OperationsOnSuccess, toOperation(event))
		}
		requests = append(requests, model.EtcdRequest{Type: model.Txn, Txn: txn})
	}
	return requests
}

func toOperation(event *mvccpb.Event) model.EtcdOperation {
	key := string(event.Kv.Key)
	if event.Type == mvccpb.DELETE {
		return model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: key}}
	}
	put := model.PutOptions{Key: key, Value: model.ToValueOrHash(string(event.Kv.Value)), LeaseID: event.Kv.Lease}
	return model.EtcdOperation{Type: model.PutOperation, Put: put}
}

// withoutLostRequests returns the reports without the failed requests that have left nothing in the log.
//
// The checker would try each of them at every later position, which takes exponential time. etcd removes most of them
// itself, but keeps a transaction if any other request has deleted one of the same keys. Removing a failed request
// cannot hide a violation: it leaves the checker fewer ways to explain the responses.
func (h history) withoutLostRequests() []report.ClientReport {
	reports := slices.Clone(h.Reports)
	for i := range reports {
		reports[i].KeyValue = slices.DeleteFunc(slices.Clone(reports[i].KeyValue), func(operation porcupine.Operation) bool {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			isEffect := func(persisted model.EtcdRequest) bool { return mayHaveCaused(request, persisted) }
			return response.Error != "" && !slices.ContainsFunc(h.Persisted, isEffect)
		})
	}
	return reports
}

func mayHaveCaused(request, persisted model.EtcdRequest) bool {
	if request.Type != model.Txn || persisted.Type != model.Txn {
		return reflect.DeepEqual(request, persisted)
	}
	requested, written := request.Txn.AllOperations(), persisted.Txn.OperationsOnSuccess
	// Each put of the traffic has a unique value, so a put identifies its transaction.
	isPut := func(operation model.EtcdOperation) bool { return operation.Type == model.PutOperation }
	if slices.ContainsFunc(requested, isPut) != slices.ContainsFunc(written, isPut) {
		return false
	}
	for _, operation := range written {
		if !slices.Contains(requested, operation) {
			return false
		}
	}
	return true
}

func (h history) watchEvents() (count int) {
	for _, report := range h.Reports {
		count += report.WatchEventCount()
	}
	return count
}

// save writes the history to a file that outlasts the test, and returns its path. No seed can reproduce a run.
func (h history) save(t *testing.T) string {
	file, err := os.CreateTemp("", "synod-robustness-*.json")
	check(t, err)
	defer file.Close()
	check(t, json.NewEncoder(file).Encode(h))
	return file.Name()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
