// Package robustness runs the traffic and the validators of etcd's robustness tests on Synod, through the shim.
package robustness

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"synod.dev/tests/etcd/shim"
)

const checkerTimeout = 3 * time.Minute

var runs = flag.Int("runs", 50, "the number of runs of TestFaults")

var workloads = []struct {
	name string
	traffic.Traffic
}{
	{"put-delete-lease", traffic.EtcdPutDeleteLease},
	{"kubernetes", traffic.Kubernetes},
	{"put", traffic.EtcdPut},
	{"kubernetes-create-delete", traffic.KubernetesCreateDelete},
}

// TestFaults injects two faults in each run. 25 runs cover all ordered pairs: first without leader leases, then with them.
func TestFaults(t *testing.T) {
	faults := []fault{kill, partition, replace, pause, killAll}
	for run := range *runs {
		workload := workloads[run%len(workloads)]
		first, second := faults[run%len(faults)], faults[run/len(faults)%len(faults)]
		leaderLeases := run/(len(faults)*len(faults))%2 == 1
		t.Run(fmt.Sprintf("%02d,%s,%s,%s", run, workload.name, first.name, second.name), func(t *testing.T) {
			c := startCluster(t, leaderLeases, "")
			h := c.record(workload, func() {
				c.waitForWrites(0, writesPerPhase)
				c.waitForSeal()
				c.inject(first, c.Leader())
				c.inject(second, rand.N(members))
			})
			counts := traffic.CalculateStats(h.Reports, 0, time.Hour)
			t.Logf("%d requests succeeded, %d failed; %d writes, %d sealed; %d watch events",
				counts.Successes, counts.Failures, len(h.Persisted), c.status(0).History.SealedThrough, h.watchEvents())
			if h.watchEvents() == 0 {
				t.Error("no watch has received an event")
			}
			result := h.validate(zaptest.NewLogger(t, zaptest.Level(zap.ErrorLevel)), workload)
			if err := verdict(result); err != nil {
				path := h.save(t)
				t.Errorf("%v; the history is in %s", err, path)
				if result.Linearization.Status == validate.Failure {
					check(t, porcupine.VisualizePath(result.Linearization.Model, result.Linearization.Info, path+".html"))
				}
			}
		})
	}
}

// TestMutants requires a proven violation from the responsible validator. A timeout or a crash does not kill a mutant.
func TestMutants(t *testing.T) {
	for _, mutant := range []shim.Mutant{shim.NoConditions, shim.StaleReads, shim.WatchGaps} {
		t.Run(string(mutant), func(t *testing.T) {
			c := startCluster(t, false, mutant)
			h := c.record(traffic.EtcdPut, func() {
				// A follower that lags makes conflicts and stale reads frequent on any machine.
				follower := nextMember(c.Leader())
				c.Slow(follower, 50*time.Millisecond)
				c.waitForWrites(follower, 10*writesPerPhase)
				c.inject(partition, follower)
			})
			result := h.validate(zap.NewNop(), traffic.EtcdPut)
			responsible := result.Linearization.Result
			if mutant == shim.WatchGaps {
				responsible = result.Watch
			}
			t.Log("verdict:", verdict(result))
			if responsible.Status != validate.Failure || verdict(result) == nil {
				t.Errorf("the mutant has survived; the history is in %s", h.save(t))
			}
		})
	}
}

func TestUndecidedResultsFail(t *testing.T) {
	var result validate.RobustnessResult
	parts := []*validate.Result{&result.Assumptions, &result.Linearization.Result, &result.Watch, &result.Serializable}
	for _, part := range parts {
		part.Status = validate.Success
	}
	check(t, verdict(result))
	for number, part := range parts {
		for _, part.Status = range []validate.ResultStatus{validate.Timeout, validate.DeadlineExceeded, validate.Unknown} {
			if verdict(result) == nil {
				t.Errorf("validator %d passes with the status %q", number, part.Status)
			}
		}
		part.Status = validate.Success
	}
}

func (h history) validate(logger *zap.Logger, workload traffic.Traffic) validate.RobustnessResult {
	config := validate.Config{ExpectRevisionUnique: workload.ExpectUniqueRevision()}
	return validate.ValidateAndReturnVisualize(logger, config, h.withoutLostRequests(), h.Persisted, checkerTimeout)
}

// verdict is nil only if every validator has finished and succeeded. etcd's own verdict accepts skipped validators.
func verdict(result validate.RobustnessResult) error {
	for _, part := range []validate.Result{result.Assumptions, result.Linearization.Result, result.Watch, result.Serializable} {
		if part.Status != validate.Success {
			return fmt.Errorf("assumptions %q, linearizability %q, watches %q, reads of past revisions %q",
				result.Assumptions, result.Linearization.Result, result.Watch, result.Serializable)
		}
	}
	return nil
}
