package delay

import (
	"bytes"
	"net"
	"time"
)

// Relay listens on a free port of loopback, and forwards connections to target. Bytes take oneWay longer in each
// direction.
func Relay(target string, oneWay time.Duration, meter *Meter) (net.Listener, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			far, err := net.Dial("tcp", target)
			if err != nil {
				near.Close()
				continue
			}
			go copyDelayed(near, far, oneWay, meter)
			go copyDelayed(far, near, oneWay, meter)
		}
	}()
	return listener, nil
}

func copyDelayed(from, to net.Conn, span time.Duration, meter *Meter) {
	defer to.Close()
	buffer := make([]byte, 256<<10)
	receive := func() ([]byte, error) {
		size, err := from.Read(buffer)
		return bytes.Clone(buffer[:size]), err
	}
	// The servers see a failure as a closed connection.
	_ = forward(span, meter, receive, func(chunk []byte) error {
		_, err := to.Write(chunk)
		return err
	})
}
