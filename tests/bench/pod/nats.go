package main

import (
	"context"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// natsClient publishes to one JetStream stream with three replicas, and has a subject for each stream of the benchmark.
type natsClient struct {
	jetstream.JetStream
	stream jetstream.Stream
}

func connectNats(server string) (client, error) {
	connection, err := nats.Connect(server)
	if err != nil {
		return nil, err
	}
	connected, err := openJetStream(connection)
	if err != nil {
		connection.Close()
	}
	return connected, err
}

func openJetStream(connection *nats.Conn) (client, error) {
	connected, err := jetstream.New(connection, jetstream.WithPublishAsyncTimeout(30*time.Second))
	if err != nil {
		return nil, err
	}
	bounded, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	stream, err := connected.CreateStream(bounded, jetstream.StreamConfig{Name: "bench", Subjects: []string{"s.>"}, Replicas: 3})
	return natsClient{connected, stream}, err
}

func (n natsClient) leads() error {
	bounded, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	info, err := n.stream.Info(bounded)
	if err == nil && info.Cluster.Leader != n.Conn().ConnectedServerName() {
		return errNotLeader
	}
	return err
}

// append uses the asynchronous call, which costs the client less than the synchronous one.
func (n natsClient) append(stream string) error {
	future, err := n.PublishAsync("s."+stream, payload())
	if err != nil {
		return err
	}
	select {
	case <-future.Ok():
		return nil
	case err := <-future.Err():
		return err
	}
}
