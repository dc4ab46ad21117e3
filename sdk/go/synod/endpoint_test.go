package synod

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMisconfiguredEndpointIsExplained(t *testing.T) {
	for endpoint, want := range map[Endpoint]string{
		{URL: "shop:7402"}:                                    "https://HOST:PORT",
		{URL: "https://shop"}:                                 "https://HOST:PORT",
		{URL: "https://me:secret@shop:7402"}:                  "https://HOST:PORT",
		{URL: "https://shop:7402"}:                            "SYNOD_CA_FILE",
		{URL: "https://shop:7402", CAFile: "endpoint.go"}:     "no PEM certificate",
		{URL: "http://shop:7402", TokenFile: "endpoint.go"}:   "only to loopback",
		{URL: "http://[::1]:7402", TokenFile: "/missing"}:     "token file /missing",
		{URL: "http://localhost:1", TokenFile: "endpoint.go"}: "one token",
	} {
		_, err := NewClient(WithEndpoint(endpoint))
		if !errors.Is(err, ErrInvalidArgument) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%v: got %v, want %q", endpoint, err, want)
		}
	}
}

func TestDeadAndSilentAddressesAreSkipped(t *testing.T) {
	live, _ := net.Pipe()
	refused := errors.New("refused")
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		switch address {
		case "live":
			return live, nil
		case "silent":
			<-ctx.Done()
		}
		return nil, refused
	}
	if got, err := dialAny(t.Context(), []string{"dead", "silent", "live"}, dial); got != live {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := dialAny(t.Context(), []string{"dead", "dead"}, dial); err != refused {
		t.Errorf("got %v", err)
	}
}

func TestFilesMayComeFromWindows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	read := func(content string) (string, error) {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return readToken(path)
	}
	if token, err := read("\ufeffsecret\r\n\r\n"); token != "secret" || err != nil {
		t.Errorf("got %q, %v", token, err)
	}
	if _, err := read("\xff\xfes\x00"); err == nil || !strings.Contains(err.Error(), "UTF-16") {
		t.Errorf("got %v, want an error that names UTF-16", err)
	}
}
