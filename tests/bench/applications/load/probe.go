package main

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
)

// runProbe measures "sync" with a file's path, or "round-trip" with an address to listen at and one that leads to it.
func runProbe(endpoints []string) (result, error) {
	switch {
	case *work == "sync":
		return probeSync(endpoints[0])
	case *work == "round-trip" && len(endpoints) == 2:
		return probeRoundTrip(endpoints[0], endpoints[1])
	}
	return result{}, errUnknownWork
}

// probeSync overwrites and syncs one block, which is the least that a durable write costs.
func probeSync(path string) (result, error) {
	file, err := os.Create(path)
	if err != nil {
		return result{}, err
	}
	defer file.Close()
	return closedLoop(func(int) error {
		_, err := file.WriteAt(payloads[:4096], 0)
		return errors.Join(err, syscall.Fdatasync(int(file.Fd())))
	})
}

func probeRoundTrip(listen, dial string) (result, error) {
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return result{}, err
	}
	near, err := net.Dial("tcp", dial)
	if err != nil {
		return result{}, err
	}
	far, err := listener.Accept()
	if err != nil {
		return result{}, err
	}
	message := make([]byte, payloadSize)
	send := func(from, to net.Conn) error {
		if _, err := from.Write(message); err != nil {
			return err
		}
		_, err := io.ReadFull(to, message)
		return err
	}
	return closedLoop(func(int) error { return errors.Join(send(near, far), send(far, near)) })
}
