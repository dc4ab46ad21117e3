package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"synod.dev/tests/bench/turn"
)

// statusTimeout bounds a question to a server that is still starting, for clients that would wait for it forever.
const statusTimeout = 2 * time.Second

// etcdClient stores each entry under a key of its own, which consists of the stream and the version.
type etcdClient struct{ *clientv3.Client }

func etcdKey(stream string, version int) string { return fmt.Sprintf("%s/%08d", stream, version) }

func connectEtcd(server string) (client, error) {
	connected, err := clientv3.New(clientv3.Config{Endpoints: []string{server}, Logger: zap.NewNop()})
	return etcdClient{connected}, err
}

func (e etcdClient) leads() error {
	bounded, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	status, err := e.Status(bounded, e.Endpoints()[0])
	if err == nil && status.Leader != status.Header.MemberId {
		return errNotLeader
	}
	return err
}

func (e etcdClient) append(stream string) error {
	_, err := e.Put(ctx, etcdKey(stream, rand.N(100_000_000)), string(payload()))
	return err
}

func (e etcdClient) fill(first, streams int) error {
	puts := make([]clientv3.Op, turn.FillBatch)
	for at := range puts {
		number := first + at
		puts[at] = clientv3.OpPut(etcdKey(accountName(number%streams), number/streams+1), string(payload()))
	}
	_, err := e.Txn(ctx).Then(puts...).Commit()
	return err
}

func (e etcdClient) load(stream string) (int, error) {
	found, err := e.Get(ctx, stream+"/", clientv3.WithPrefix())
	if err != nil {
		return 0, err
	}
	return len(found.Kvs), nil
}
