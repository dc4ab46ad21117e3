package synod

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

const (
	// streamWindow is the maximum number of unread bytes on one stream.
	streamWindow = 1 << 20
	// connectionWindow is large, so that streams that are not read never block the others.
	connectionWindow = 1 << 30
	// largestMessage must fit a page of entries.
	largestMessage = 8 << 20
)

// ConnectionEvent reports a change of a connection to the member. A client has up to three: appends,
// checkpoints and all other requests each have their own, opened by the first request that needs it.
type ConnectionEvent struct {
	// State is the new state.
	State ConnectionState
	// Err says why a connection could not be opened.
	Err error
}

// ConnectionState is the state of a connection.
type ConnectionState string

const (
	// Connected: the connection is open.
	Connected ConnectionState = "connected"
	// Lost: a connection ended. The next request that needs it reopens it.
	Lost ConnectionState = "lost"
	// Unreachable: a connection could not be opened. Requests that need it are retried until their own deadlines.
	Unreachable ConnectionState = "unreachable"
)

// eventQueue delivers events in order, on a goroutine that no connection waits for.
type eventQueue struct {
	listener func(ConnectionEvent)
	mu       sync.Mutex
	// events[0] is being delivered.
	events []ConnectionEvent
}

func (q *eventQueue) send(event ConnectionEvent) {
	if q.listener == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.events = append(q.events, event); len(q.events) == 1 {
		go q.deliver(event)
	}
}

func (q *eventQueue) deliver(event ConnectionEvent) {
	defer func() {
		if cause := recover(); cause != nil {
			slog.Error("synod: a connection listener panicked", "panic", cause)
		}
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.events = q.events[1:]; len(q.events) > 0 {
			go q.deliver(q.events[0])
		}
	}()
	q.listener(event)
}

// monitoredConn reports when it is closed.
type monitoredConn struct {
	net.Conn
	events *eventQueue
	once   sync.Once
}

func (m *monitoredConn) Close() error {
	m.once.Do(func() { m.events.send(ConnectionEvent{State: Lost}) })
	return m.Conn.Close()
}

// connect returns a connection that dials the target with its first request.
func connect(target target, events *eventQueue, id *binding) (*grpc.ClientConn, error) {
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		connection, err := target.dial(ctx)
		if err != nil {
			events.send(ConnectionEvent{State: Unreachable, Err: err})
			return nil, err
		}
		events.send(ConnectionEvent{State: Connected})
		return &monitoredConn{Conn: connection, events: events}, nil
	}
	unary, stream := []grpc.UnaryClientInterceptor{id.unary}, []grpc.StreamClientInterceptor{id.stream}
	if target.token != nil {
		unary, stream = append(unary, target.token.unary), append(stream, target.token.stream)
	}
	return grpc.NewClient("passthrough:///synod.socket",
		// The target's dialer performs the TLS handshake, if there is one.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dial),
		grpc.WithChainUnaryInterceptor(unary...),
		grpc.WithChainStreamInterceptor(stream...),
		grpc.WithNoProxy(),
		grpc.WithDisableServiceConfig(),
		grpc.WithInitialWindowSize(streamWindow),
		grpc.WithInitialConnWindowSize(connectionWindow),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(largestMessage)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
		// A short backoff finds a restarted member at once.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: grpcbackoff.Config{BaseDelay: firstDelay, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 250 * time.Millisecond},
			// A proxy may take 9 s for its tunnel, and the handshake follows that.
			MinConnectTimeout: 12 * time.Second,
		}),
	)
}
