package main

import (
	"errors"
	"iter"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"synod.dev/sdk/go/synod"
)

type synodStore struct{ *synod.Client }

// connectToLeader returns a client of the leader, which is where the clients of the other systems send requests too.
func connectToLeader(servers []string) (*synod.Client, error) {
	for attempt := range 300 {
		server := servers[attempt%len(servers)]
		target := synod.WithEndpoint(synod.Endpoint{URL: "http://" + server})
		if strings.Contains(server, "/") {
			target = synod.WithSocket(server)
		}
		client, err := synod.NewClient(target)
		if err != nil {
			return nil, err
		}
		// A linearizable read waits for the end of an election.
		if _, err := client.Tail(ctx, synod.Linearizable); err != nil {
			return nil, err
		}
		if status, err := client.Status(ctx); err != nil || status.Role == "LEADER" {
			return client, err
		}
		client.Close()
		time.Sleep(10 * time.Millisecond)
	}
	return nil, errors.New("none of the endpoints is the leader")
}

func runSynod(servers []string) (result, error) {
	client, err := connectToLeader(servers)
	if err != nil {
		return result{}, err
	}
	defer client.Close()
	store := synodStore{client}
	switch *work {
	case "fill", "fill-log":
		return fill(store.appendRange)
	case "command", "load":
		return commands(store)
	case "append":
		return closedLoop(func(int) error { return store.appendRange(0, *batch) })
	case "conditional":
		return store.conditionalAppends()
	case "keyed":
		return closedLoop(func(int) error {
			_, err := client.Append(ctx, payload(), synod.WithKey(strconv.FormatUint(rand.Uint64(), 16)))
			return err
		})
	case "read":
		return scan(func(consume func([]byte) bool) error { return drain(client.Read(ctx), consume) })
	case "scan":
		return scan(func(consume func([]byte) bool) error {
			subscription, err := client.Subscribe(ctx, synod.FromIndex(1), synod.UntilTail())
			if err != nil {
				return err
			}
			return drain(subscription.All(ctx), consume)
		})
	}
	return result{}, errUnknownWork
}

func drain(all iter.Seq2[synod.Entry, error], consume func([]byte) bool) error {
	for entry, err := range all {
		if err != nil || !consume(entry.Payload) {
			return err
		}
	}
	return nil
}

func (s synodStore) appendRange(first, count int) error {
	all := make([]synod.NewEntry, count)
	for at := range all {
		all[at].Payload = payload()
		if *work == "fill" {
			all[at].Type, all[at].Tags = eventType, []string{streamName(first + at)}
		}
	}
	_, err := s.AppendMany(ctx, all)
	return err
}

func (s synodStore) load(stream string) (int, uint64, error) {
	events, version, err := s.Stream(stream).Load(ctx)
	return len(events), version, err
}

func (s synodStore) appendAt(stream string, version uint64) error {
	_, err := s.Stream(stream).Append(ctx, payload(), synod.WithType(eventType), synod.WithExpectedVersion(version))
	if errors.Is(err, synod.ErrConditionFailed) {
		return errConflict
	}
	return err
}

// conditionalAppends divides the streams among the clients, which remember their versions: every condition holds.
func (s synodStore) conditionalAppends() (result, error) {
	all, err := s.Streams(ctx, synod.ListOptions{})
	if err != nil {
		return result{}, err
	}
	each := len(all) / *clients
	if each == 0 {
		return result{}, errors.New("there are fewer streams than clients: run fill first")
	}
	return closedLoop(func(client int) error {
		stream := &all[client*each+rand.N(each)]
		appended, err := s.Stream(stream.Name).Append(ctx, payload(), synod.WithExpectedVersion(stream.Version))
		stream.Version = appended.LastIndex
		return err
	})
}
