package synod

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const (
	// attemptDelay is the delay before the next address is tried while the previous ones have not responded (RFC 8305).
	attemptDelay = 250 * time.Millisecond
	// tokenCacheTime is how long a token is used before its file is read again.
	tokenCacheTime = time.Second
)

// Endpoint is the client port of a log, and the credentials for it (docs/reference/remote-access.md).
type Endpoint struct {
	// URL is https://HOST:PORT, or http://HOST:PORT for `synod dev`. The name may resolve to several members.
	URL string
	// TokenFile contains the bearer token. It is read again as the token rotates.
	TokenFile string
	// CAFile contains the log's CAs as PEM, which https requires. It is read for each connection.
	CAFile string
}

// target is what a client connects to.
type target struct {
	dial func(context.Context) (net.Conn, error)
	// token is nil if requests have none.
	token *tokenFile
}

func (e Endpoint) open() (target, *Error) {
	parsed, err := url.Parse(e.URL)
	if err != nil || !isHostAndPort(parsed) {
		// The text is not quoted: a URL may contain a password.
		return target{}, invalid("the endpoint must be https://HOST:PORT, or http://HOST:PORT for `synod dev`")
	}
	d := dialer{host: parsed.Hostname(), port: parsed.Port()}
	switch {
	case parsed.Scheme == "http":
		if e.TokenFile != "" && d.host != "localhost" && !net.ParseIP(d.host).IsLoopback() {
			return target{}, invalid("a token is sent without TLS only to loopback: use https://")
		}
	case e.CAFile == "":
		return target{}, invalid("an https endpoint needs the log's CA: set SYNOD_CA_FILE or Endpoint.CAFile")
	default:
		d.caFile = e.CAFile
		if _, err := d.tlsConfig(); err != nil {
			return target{}, invalid("%v", err)
		}
	}
	if e.TokenFile == "" {
		return target{dial: d.dial}, nil
	}
	token, err := readToken(e.TokenFile)
	if err != nil {
		return target{}, invalid("cannot use the token file %s: %v", e.TokenFile, err)
	}
	return target{dial: d.dial, token: &tokenFile{path: e.TokenFile, token: token, readAt: time.Now()}}, nil
}

func isHostAndPort(u *url.URL) bool {
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	return err == nil && port > 0 && (u.Scheme == "https" || u.Scheme == "http") && u.Hostname() != "" &&
		u.User == nil && u.RawQuery == "" && (u.Path == "" || u.Path == "/")
}

// dialer opens connections to an endpoint. gRPC's own resolver would keep the addresses of replaced pods for 30 s, and its
// TLS credentials would keep the first CAs forever.
type dialer struct {
	host, port string
	// caFile is empty for plaintext.
	caFile string
}

func (d dialer) tlsConfig() (*tls.Config, error) {
	pem, err := readText(d.caFile)
	roots := x509.NewCertPool()
	if err == nil && !roots.AppendCertsFromPEM(pem) {
		err = errors.New("it contains no PEM certificate")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the CA file %s: %w", d.caFile, err)
	}
	return &tls.Config{RootCAs: roots, ServerName: d.host, NextProtos: []string{"h2"}}, nil
}

// dial connects to one of the host's addresses. Their random order spreads the clients over the members.
func (d dialer) dial(ctx context.Context) (net.Conn, error) {
	addresses, err := net.DefaultResolver.LookupHost(ctx, d.host)
	if err != nil {
		return nil, err
	}
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	return dialAny(ctx, addresses, d.dialOne)
}

func (d dialer) dialOne(ctx context.Context, ip string) (net.Conn, error) {
	address := net.JoinHostPort(ip, d.port)
	if d.caFile == "" {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	config, err := d.tlsConfig()
	if err != nil {
		return nil, err
	}
	return (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
}

// dialAny returns the first connection that completes its handshake.
func dialAny(ctx context.Context, addresses []string, dial func(context.Context, string) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	connections, failures := make(chan net.Conn), make(chan error, len(addresses))
	attempt := func(address string) {
		connection, err := dial(ctx, address)
		if err != nil {
			failures <- err
			return
		}
		select {
		case connections <- connection:
		case <-ctx.Done():
			failures <- errors.Join(ctx.Err(), connection.Close())
		}
	}
	failure := errors.New("the endpoint has no address")
	for started, failed := 0, 0; failed < len(addresses); {
		if started < len(addresses) {
			go attempt(addresses[started])
			started++
		}
		select {
		case connection := <-connections:
			return connection, nil
		case failure = <-failures:
			failed++
		case <-time.After(attemptDelay):
		}
	}
	return nil, failure
}

// tokenFile is a bearer token that rotates in its file. As a gRPC interceptor it covers every request.
type tokenFile struct {
	path   string
	mu     sync.Mutex
	token  string
	readAt time.Time
}

// readText reads a file without the byte order marks that editors on Windows write.
func readText(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if bytes.ContainsRune(content, 0) {
		return nil, errors.New("it is binary or UTF-16: save it as text in UTF-8")
	}
	return bytes.ReplaceAll(content, []byte("\ufeff"), nil), nil
}

func readToken(path string) (string, error) {
	content, err := readText(path)
	token := string(bytes.TrimSpace(content))
	if err == nil && !isPrintable(token) {
		err = errors.New("it must contain one token and nothing else")
	}
	return token, err
}

// isPrintable reports whether the text is not empty, and printable ASCII without spaces.
func isPrintable(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r < '!' || r > '~' })
}

// get returns a token that was read at most maxAge ago. If the file cannot be read, as during a rotation, the previous
// token stays in use.
func (t *tokenFile) get(maxAge time.Duration) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.readAt) >= maxAge {
		t.readAt = time.Now()
		if token, err := readToken(t.path); err == nil {
			t.token = token
		}
	}
	return t.token
}

// authorize adds the token to a request. The returned function makes the request's denial retryable if the file has
// another token by then.
func (t *tokenFile) authorize(ctx context.Context) (context.Context, func(error) error) {
	sent := t.get(tokenCacheTime)
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+sent), func(err error) error {
		if code := status.Code(err); (code == codes.Unauthenticated || code == codes.PermissionDenied) && t.get(0) != sent {
			return status.Error(codes.Unavailable, "the token was replaced during the request: retry")
		}
		return err
	}
}

func (t *tokenFile) unary(
	ctx context.Context, method string, request, response any, connection *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption,
) error {
	ctx, convert := t.authorize(ctx)
	return convert(invoke(ctx, method, request, response, connection, options...))
}

func (t *tokenFile) stream(
	ctx context.Context, description *grpc.StreamDesc, connection *grpc.ClientConn, method string, open grpc.Streamer,
	options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, convert := t.authorize(ctx)
	stream, err := open(ctx, description, connection, method, options...)
	if err != nil {
		return nil, err
	}
	return authorizedStream{stream, convert}, nil
}

type authorizedStream struct {
	grpc.ClientStream
	convert func(error) error
}

func (s authorizedStream) RecvMsg(message any) error {
	return s.convert(s.ClientStream.RecvMsg(message))
}
