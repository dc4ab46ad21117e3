package main

import (
	"errors"
	"fmt"
	"log"
	"net"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// Every server listens on localHost. A connection to that address has no delay, as within a node. A packet to remoteHost goes
// to the delay device, and returns half a round trip later as a packet from remoteHost to localHost.
const (
	localHost   = "192.0.2.1"
	remoteHost  = "192.0.2.2"
	delayDevice = "delay"
	deviceMTU   = 9000
)

// profile is the environment of a measurement.
type profile struct {
	Name string
	// Delay is added to each round trip between nodes, and to each sync.
	Delay time.Duration
}

var (
	cloud    = profile{Name: "cloud", Delay: time.Millisecond}
	loopback = profile{Name: "loopback"}
)

// fromOtherNode returns the address at which another node reaches a server's port.
func (p profile) fromOtherNode(port int) string {
	if p.Delay == 0 {
		return localAddress(port)
	}
	return fmt.Sprintf("%s:%d", remoteHost, port)
}

func localAddress(port int) string { return fmt.Sprintf("%s:%d", localHost, port) }

// setUpNetwork creates the delay device. It refuses to change a network that anything else could be using.
func setUpNetwork() error {
	if err := requireEmptyNetwork(); err != nil {
		return err
	}
	device, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open /dev/net/tun: %w", err)
	}
	request, err := unix.NewIfreq(delayDevice)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(device, unix.TUNSETIFF, request); err != nil {
		return fmt.Errorf("create the delay device: %w", err)
	}
	err = errors.Join(
		execute("ip", "link", "set", "lo", "up"),
		execute("ip", "address", "add", localHost+"/24", "dev", delayDevice),
		execute("ip", "link", "set", delayDevice, "mtu", fmt.Sprint(deviceMTU), "txqueuelen", "10000", "up"),
	)
	if err != nil {
		return err
	}
	go func() { log.Fatal("the delay device has failed: ", delayPackets(device, cloud.Delay/2)) }()
	return nil
}

func requireEmptyNetwork() error {
	interfaces, err := net.Interfaces()
	if err != nil {
		return err
	}
	for _, found := range interfaces {
		if found.Flags&net.FlagUp != 0 {
			return errors.New("the benchmark needs a network namespace of its own: start it with `make bench`")
		}
	}
	return nil
}

type delayedPacket struct {
	due   time.Time
	bytes []byte
}

// delayPackets returns only if it fails. It waits in ppoll, because the timers of Go's runtime round up to a millisecond.
func delayPackets(device int, delay time.Duration) error {
	runtime.LockOSThread()
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0); err != nil {
		return err
	}
	var queue []delayedPacket
	buffer := make([]byte, deviceMTU)
	for {
		for len(queue) > 0 && time.Until(queue[0].due) <= 0 {
			if _, err := unix.Write(device, queue[0].bytes); err != nil {
				return err
			}
			queue = queue[1:]
		}
		var timeout *unix.Timespec
		if len(queue) > 0 {
			timeout = new(unix.NsecToTimespec(max(time.Until(queue[0].due), 0).Nanoseconds()))
		}
		ready, err := unix.Ppoll([]unix.PollFd{{Fd: int32(device), Events: unix.POLLIN}}, timeout, nil)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
		for ready > 0 {
			length, err := unix.Read(device, buffer)
			if errors.Is(err, unix.EAGAIN) {
				break
			} else if err != nil {
				return err
			}
			if packet := reflectPacket(buffer[:length]); packet != nil {
				queue = append(queue, delayedPacket{due: time.Now().Add(delay), bytes: packet})
			}
		}
	}
}

// reflectPacket returns a copy of an IPv4 packet with its source and destination swapped, or nil for any other packet. The
// checksums are sums, so they stay valid.
func reflectPacket(packet []byte) []byte {
	const source, destination, headerEnd = 12, 16, 20
	if len(packet) < headerEnd || packet[0]>>4 != 4 {
		return nil
	}
	reflected := append([]byte(nil), packet...)
	copy(reflected[source:], packet[destination:headerEnd])
	copy(reflected[destination:], packet[source:destination])
	return reflected
}
