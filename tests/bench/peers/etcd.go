package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// next is the number of the last key. Keys are new ones: each append of the other systems is a new entry, too.
var next atomic.Uint64

func key() string { return fmt.Sprintf("%016x", next.Add(1)) }

func etcdClient(server string) (*clientv3.Client, error) {
	// No logger: it would print a line for each request that a dead leader delays.
	return clientv3.New(clientv3.Config{Endpoints: []string{server}, DialTimeout: 10 * time.Second, Logger: zap.NewNop()})
}

func etcd(server string) (call, error) {
	client, err := etcdClient(server)
	if err != nil {
		return nil, err
	}
	// So that runs do not write each other's keys.
	next.CompareAndSwap(0, uint64(time.Now().UnixNano()))
	value := strings.Repeat("x", *size)
	if *work == "append" {
		if *batch == 1 {
			return func(ctx context.Context) error {
				_, err := client.Put(ctx, key(), value)
				return err
			}, nil
		}
		return func(ctx context.Context) error {
			puts := make([]clientv3.Op, *batch)
			for at := range puts {
				puts[at] = clientv3.OpPut(key(), value)
			}
			_, err := client.Txn(ctx).Then(puts...).Commit()
			return err
		}, nil
	}
	if _, err := client.Put(context.Background(), "read", value); err != nil {
		return nil, err
	}
	options := []clientv3.OpOption{}
	if *work == "local" {
		options = append(options, clientv3.WithSerializable())
	}
	return func(ctx context.Context) error {
		found, err := client.Get(ctx, "read", options...)
		if err == nil && len(found.Kvs) != 1 {
			err = fmt.Errorf("%d values came, not one", len(found.Kvs))
		}
		return err
	}, nil
}

func etcdLeader(servers []string) (int, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	for place, server := range servers {
		client, err := etcdClient(server)
		if err != nil {
			return 0, err
		}
		defer client.Close()
		status, err := client.Status(ctx, server)
		if err == nil && status.Leader == status.Header.MemberId {
			return place, nil
		}
	}
	return 0, errors.New("no server leads")
}
