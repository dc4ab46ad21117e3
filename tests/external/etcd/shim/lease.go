package shim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/types/known/durationpb"
	"synod.dev/sdk/go/synodpb"
)

const (
	leaseCategory = "lease"
	// All locks have the same holder, so that a grant can be retried, and any shim can revoke it.
	leaseHolder    = "shim"
	revocationType = "revocation"
	// minLeaseSeconds is etcd's minimum with its default election timeout.
	minLeaseSeconds = 2
	expiryInterval  = 500 * time.Millisecond
	// firstTTLSeconds is the longest TTL that a lock gets without a renewal.
	firstTTLSeconds = 15
)

// leaseName names the lock of a lease, and also the stream of the transactions that have attached keys to it.
func leaseName(id int64) string { return fmt.Sprintf("%s:%d", leaseCategory, id) }

// LeaseGrant acquires a new lock.
func (s *Server) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if r.ID != 0 {
		return nil, s.unsupported("lease ids chosen by the client")
	}
	id, seconds := rand.Int64(), max(r.TTL, minLeaseSeconds)
	request := &synodpb.AcquireLockRequest{Name: leaseName(id), Holder: leaseHolder, Ttl: &durationpb.Duration{Seconds: min(seconds, firstTTLSeconds)}}
	response, err := s.locks.AcquireLock(ctx, request)
	if err != nil {
		return nil, err
	}
	if !response.Acquired {
		s.t.Errorf("a new lock was not acquired: %v", response)
	}
	if seconds > firstTTLSeconds {
		renewal := &synodpb.RenewLockRequest{Name: request.Name, Token: response.GetLock().GetToken(), Ttl: &durationpb.Duration{Seconds: seconds}}
		if _, err := s.locks.RenewLock(ctx, renewal); err != nil {
			return nil, err
		}
	}
	revision, err := s.currentRevision(ctx)
	return &pb.LeaseGrantResponse{Header: header(revision), ID: id, TTL: seconds}, err
}

// LeaseRevoke releases the lock, so that no more keys can be attached, and then deletes the keys. Unlike etcd it accepts
// an unknown lease: the previous request may have failed between the two steps.
func (s *Server) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	if _, err := s.locks.ReleaseLock(ctx, &synodpb.ReleaseLockRequest{Name: leaseName(r.ID), Holder: leaseHolder}); err != nil {
		return nil, err
	}
	return transact(ctx, s, leaseName(r.ID), (*transaction).deleteLeasedKeys)
}

// leaseToken is 0 if the lease has ended.
func (s *Server) leaseToken(ctx context.Context, name string) (uint64, error) {
	response, err := s.locks.GetLock(ctx, &synodpb.GetLockRequest{Name: name})
	return response.GetLock().GetToken(), err
}

// requireLease makes the commit depend on a lease.
func (t *transaction) requireLease(id int64) error {
	if t.lease != nil && t.lease.Name != leaseName(id) {
		return t.server.unsupported("several leases in one transaction")
	}
	token, err := t.server.leaseToken(t.ctx, leaseName(id))
	if err != nil {
		return err
	}
	if token == 0 {
		return rpctypes.ErrGRPCLeaseNotFound
	}
	t.lease = &synodpb.LockToken{Name: leaseName(id), Token: token}
	return nil
}

func (t *transaction) deleteLeasedKeys(name string) (*pb.LeaseRevokeResponse, error) {
	commits, err := t.server.matchingCommits(t.ctx, anyOf(name), t.header.Revision)
	if err != nil {
		return nil, err
	}
	candidates := map[string]bool{}
	for _, commit := range commits {
		for _, event := range commit.Events {
			candidates[string(event.Kv.Key)] = true
		}
	}
	for _, key := range slices.Sorted(maps.Keys(candidates)) {
		kv, err := t.readKey([]byte(key))
		if err != nil {
			return nil, err
		}
		// A later put may have detached the key.
		if leaseName(kv.GetLease()) == name {
			t.delete(kv)
		}
	}
	t.entryType = revocationType
	return &pb.LeaseRevokeResponse{Header: t.header}, nil
}

// expireLeases polls for leases that have ended, because no row expires together with a lock.
func (s *Server) expireLeases(ctx context.Context) {
	request := &synodpb.ListStreamsRequest{Category: leaseCategory}
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(expiryInterval):
		}
		// After an error the test has either ended or already failed: see retry.
		page, _ := s.log.ListStreams(ctx, request)
		for _, lease := range page.GetStreams() {
			if token, err := s.leaseToken(ctx, lease.Name); err == nil && token == 0 {
				_, _ = transact(ctx, s, lease.Name, (*transaction).deleteLeasedKeys)
			}
		}
		request.After = page.GetNext()
	}
}
