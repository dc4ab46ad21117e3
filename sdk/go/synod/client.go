// Package synod is the client of Synod, a replicated log.
//
//	client, err := synod.NewClient()
//	appended, err := client.Append(ctx, []byte("hello"))
//	subscription, err := client.Subscribe(ctx, synod.FromFirst())
//	for entry, err := range subscription.All(ctx) { ... }
//
// docs/reference/sdk-contract.md states what every method guarantees.
//
// # Exactly once
//
// [Client.Append] appends exactly once or says why not. The client numbers its appends in a session, so that the log
// recognises a duplicate, and retries until the context's deadline: across a change of the leader, a broken connection
// and a restart of the member. An append ends in one of these ways:
//
//   - nil: the entries are in the log, once, at these indexes.
//   - [ErrNotAppended]: nothing of this append is in the log. Appending again cannot duplicate it.
//   - [ErrOutcomeUnknown]: no response came before the deadline, or the session expired meanwhile. Only a retry with
//     the same idempotency key is safe.
//
// A program that must not append twice although it was killed before the response came gives the append a key
// ([WithKey]), and retries with the same key after its restart.
//
// All goroutines share one session and one stream. Appends are in the log in the order in which they were called.
//
// # Streams and queues
//
// An entry may have a type and tags, and a [Query] selects entries by them. A [Stream] is the entries with one tag, with a
// version for optimistic concurrency; a [Condition] does the same across streams. A [Queue] leases the entries that match
// its query to competing workers, at once or after a delay, and a [Schedule] appends periodic ones. A [Lock] elects one
// holder, and a [Table] is a key-value view of streams.
//
// # Errors and deadlines
//
// The error of a request is an [*Error]. Compare it with a [Reason], an [Outcome] or [ErrInvalidArgument] by errors.Is.
// A context without a deadline gets the client's timeout, except in [Subscription.Next], [Lock.Acquire], watches and
// transfers of checkpoints.
package synod

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"synod.dev/sdk/go/synodpb"
)

// SocketVariable is the environment variable that names the socket. The operator sets it in every container.
const SocketVariable = "SYNOD_SOCKET"

// socketBytes is the kernel's limit on a socket's path.
const socketBytes = 107

// Client is a connection to a log, through a socket or an [Endpoint]. It is safe for concurrent use; share one.
type Client struct {
	timeout     time.Duration
	connections []*grpc.ClientConn
	binding     binding
	// ctx ends when Close is called.
	ctx       context.Context
	cancel    context.CancelCauseFunc
	closeOnce sync.Once
	// tasks are the goroutines of subscriptions. spawning orders their start with Close.
	tasks    sync.WaitGroup
	spawning sync.Mutex

	log         synodpb.LogClient
	cluster     synodpb.ClusterClient
	consumers   synodpb.ConsumersClient
	queues      synodpb.QueuesClient
	locks       synodpb.LocksClient
	tables      synodpb.TablesClient
	schedules   synodpb.SchedulesClient
	checkpoints synodpb.CheckpointsClient
	machines    synodpb.MachinesClient

	// requests is the connection of all but appends and checkpoints.
	requests                   grpc.ClientConnInterface
	batcher, sequentialBatcher *batcher
	appender                   *appender
	// turns and streamCache serve Decide.
	turns       turns
	streamCache streamCache
	// declarations serve the claims of queues.
	declarations declarations
	// seen is the highest index that was acknowledged or read.
	seen atomic.Uint64
}

// Option changes how a client connects.
type Option func(*settings)

type settings struct {
	socket   *string
	endpoint *Endpoint
	timeout  time.Duration
	events   func(ConnectionEvent)
	logID    *string

	decideCacheBytes int
}

// WithSocket connects to this socket, whatever the environment says.
func WithSocket(path string) Option { return func(s *settings) { s.socket = &path } }

// WithEndpoint connects directly to the client port of a log, whatever the environment says.
func WithEndpoint(endpoint Endpoint) Option { return func(s *settings) { s.endpoint = &endpoint } }

// WithTimeout bounds requests whose context has no deadline. It must be more than 0; the default is 30 seconds.
func WithTimeout(timeout time.Duration) Option { return func(s *settings) { s.timeout = timeout } }

// WithDecideCacheBytes bounds the memory in which [Aggregate.Decide] remembers the entries of long streams, so that it loads
// only their new entries. The default is 16 MiB. With 0 it remembers nothing, and always begins with a linearizable read.
func WithDecideCacheBytes(bytes int) Option { return func(s *settings) { s.decideCacheBytes = bytes } }

// WithLogID binds the client to the log whose id [Client.LogID] returned. Against another log, as after a restore, every
// request fails with [ErrOtherLog]. Without it the client is bound to the log of its first response.
func WithLogID(id string) Option { return func(s *settings) { s.logID = &id } }

// WithConnectionEvents calls the listener for each change of a connection, one at a time and on a goroutine of its own.
// The listener may block and may call the client. A panic in it is logged.
func WithConnectionEvents(listener func(ConnectionEvent)) Option {
	return func(s *settings) { s.events = listener }
}

// target applies the precedence in docs/reference/sdk-contract.md.
func (s *settings) target() (target, *Error) {
	url := os.Getenv("SYNOD_ENDPOINT")
	socket := cmp.Or(os.Getenv(SocketVariable), url)
	switch {
	case s.socket != nil && s.endpoint != nil:
		return target{}, invalid("use either WithSocket or WithEndpoint, not both")
	case s.socket != nil:
		socket = *s.socket
	case s.endpoint != nil:
		return s.endpoint.open()
	case url != "" && !strings.HasPrefix(url, "unix:"):
		return Endpoint{URL: url, TokenFile: os.Getenv("SYNOD_TOKEN_FILE"), CAFile: os.Getenv("SYNOD_CA_FILE")}.open()
	}
	socket = strings.TrimPrefix(socket, "unix://")
	switch {
	case socket == "":
		return target{}, invalid("no socket is named: in a pod the operator sets %s; elsewhere set it or SYNOD_ENDPOINT, "+
			"or use WithSocket or WithEndpoint", SocketVariable)
	case len(socket) > socketBytes:
		return target{}, invalid("the socket %s is %d bytes long: a socket's path has at most %d", socket, len(socket), socketBytes)
	}
	return target{dial: func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "unix", socket) }}, nil
}

func (s *settings) validate() *Error {
	switch {
	case s.timeout <= 0:
		return invalid("WithTimeout must be more than 0, not %v", s.timeout)
	case s.decideCacheBytes < 0:
		return invalid("WithDecideCacheBytes must not be negative, as %d is", s.decideCacheBytes)
	case s.logID != nil && !isPrintable(*s.logID):
		return invalid("WithLogID must have what LogID returned, not %q", *s.logID)
	}
	return nil
}

// NewClient returns a client of the endpoint in SYNOD_ENDPOINT, with SYNOD_TOKEN_FILE and SYNOD_CA_FILE, or else of the
// socket in SYNOD_SOCKET. It connects at the first request, and reconnects automatically. It fails only with [ErrInvalidArgument].
func NewClient(options ...Option) (*Client, error) {
	set := settings{timeout: 30 * time.Second, decideCacheBytes: defaultDecideCacheBytes}
	if err := cmp.Or(applyOptions(&set, options), set.validate()); err != nil {
		return nil, err
	}
	target, failure := set.target()
	if failure != nil {
		return nil, failure
	}
	client := &Client{timeout: set.timeout, streamCache: streamCache{capacity: set.decideCacheBytes}}
	client.binding.id.Store(set.logID)
	events := &eventQueue{listener: set.events}
	// Appends and checkpoints have their own connections, so that no reader can block them.
	for range 3 {
		connection, err := connect(target, events, &client.binding)
		if err != nil {
			return nil, fmt.Errorf("synod: %w", err)
		}
		client.connections = append(client.connections, connection)
	}
	appends, requests, checkpoints := client.connections[0], client.connections[1], client.connections[2]
	client.ctx, client.cancel = context.WithCancelCause(context.Background())
	client.requests = requests
	client.batcher, client.sequentialBatcher = newBatcher(client, Linearizable), newBatcher(client, Sequential)
	client.log = synodpb.NewLogClient(requests)
	client.cluster = synodpb.NewClusterClient(requests)
	client.consumers = synodpb.NewConsumersClient(requests)
	client.queues = synodpb.NewQueuesClient(requests)
	client.locks = synodpb.NewLocksClient(requests)
	client.tables = synodpb.NewTablesClient(requests)
	client.schedules = synodpb.NewSchedulesClient(requests)
	client.machines = synodpb.NewMachinesClient(requests)
	client.checkpoints = synodpb.NewCheckpointsClient(checkpoints)
	client.appender = newAppender(synodpb.NewLogClient(appends))
	return client, nil
}

// Close waits for the appends in flight, at most for the client's timeout, and releases connections and goroutines.
// Everything else that waits, and every later request, fails with [ErrClosed]. It always returns nil.
func (c *Client) Close() error {
	c.closeOnce.Do(func() {
		c.spawning.Lock()
		c.cancel(abort{closed()})
		c.spawning.Unlock()
		c.appender.close(c.timeout)
		c.tasks.Wait()
		for _, connection := range c.connections {
			// Only a second Close fails.
			_ = connection.Close()
		}
	})
	return nil
}

// Done returns a channel that is closed when [Client.Close] is called.
func (c *Client) Done() <-chan struct{} { return c.ctx.Done() }

// Timeout returns the timeout of requests whose context has no deadline.
func (c *Client) Timeout() time.Duration { return c.timeout }

// spawn starts a goroutine that Close waits for. It returns false if the client is closed.
func (c *Client) spawn(task func()) bool {
	c.spawning.Lock()
	defer c.spawning.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.tasks.Go(task)
	return true
}

// NotBefore makes this client's [Sequential] reads show at least index: for an index that came from somewhere else, such
// as another process.
func (c *Client) NotBefore(index uint64) { raise(&c.seen, index) }

// raise sets an atomic index to at least index.
func raise(target *atomic.Uint64, index uint64) {
	for {
		old := target.Load()
		if old >= index || target.CompareAndSwap(old, index) {
			return
		}
	}
}

// Bounds is the range of the log at the client's member.
type Bounds struct {
	// FirstIndex is the first index that can be read; one more than LastIndex if there is none.
	FirstIndex uint64
	// LastIndex is 0 if the log is empty.
	LastIndex uint64
}

// Tail returns the log's last index, 0 if it is empty.
func (c *Client) Tail(ctx context.Context, consistency Consistency) (uint64, error) {
	bounds, err := c.Bounds(ctx, consistency)
	return bounds.LastIndex, err
}

// Bounds returns where the log begins and ends.
func (c *Client) Bounds(ctx context.Context, consistency Consistency) (Bounds, error) {
	if err := consistency.validate(); err != nil {
		return Bounds{}, err
	}
	response, err := retry(ctx, c, c.log.Tail, &synodpb.TailRequest{Consistency: c.wire(consistency)})
	if err != nil {
		return Bounds{}, err
	}
	c.NotBefore(response.GetLastIndex())
	return Bounds{FirstIndex: response.GetFirstIndex(), LastIndex: response.GetLastIndex()}, nil
}
