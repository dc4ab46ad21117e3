package main

import (
	"fmt"
	"os"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notification and response are seccomp_notif and seccomp_notif_resp of seccomp_unotify(2).
type notification struct {
	id uint64
	_  [72]byte
}

type response struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// installFilter makes the kernel suspend this thread's syncs, and report them on the returned file.
func installFilter() (*os.File, error) {
	const jumpIfEqual = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // The number of the system call.
		{Code: jumpIfEqual, K: unix.SYS_FSYNC, Jt: 3},
		{Code: jumpIfEqual, K: unix.SYS_FDATASYNC, Jt: 2},
		{Code: jumpIfEqual, K: unix.SYS_MSYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return nil, err
	}
	// No speculation mitigations, which would slow the program down; and a signal does not restart a delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	descriptor, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return nil, fmt.Errorf("the cloud profile needs seccomp notifications of Linux 5.19 or newer: %w", errno)
	}
	return os.NewFile(descriptor, "seccomp"), nil
}

// supervise resumes each sync after span. If it ends, the syncs fail, and the server with them.
func supervise(listener *os.File, span time.Duration, onSync func()) error {
	defer listener.Close()
	raw, err := listener.SyscallConn()
	if err != nil {
		return err
	}
	receive := func() (id uint64, err error) {
		err = raw.Read(func(descriptor uintptr) (found bool) {
			id, found = nextSync(descriptor)
			return found
		})
		return id, err
	}
	return forward(span, receive, func(id uint64) error {
		onSync()
		return raw.Control(func(descriptor uintptr) {
			// It fails only if the process has been killed.
			ioctl(descriptor, unix.SECCOMP_IOCTL_NOTIF_SEND, &response{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE})
		})
	})
}

// nextSync polls first, because the ioctl ignores O_NONBLOCK.
func nextSync(descriptor uintptr) (id uint64, found bool) {
	for {
		poll := []unix.PollFd{{Fd: int32(descriptor), Events: unix.POLLIN}}
		// A signal shows as POLLERR if it interrupts the wait for the filter's lock.
		if _, err := unix.Poll(poll, 0); err == unix.EINTR || poll[0].Revents&unix.POLLERR != 0 {
			continue
		}
		var next notification
		if poll[0].Revents&unix.POLLIN == 0 {
			return 0, false
		} else if ioctl(descriptor, unix.SECCOMP_IOCTL_NOTIF_RECV, &next) {
			return next.id, true
		}
	}
}

func ioctl[T any](descriptor, request uintptr, argument *T) (ok bool) {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, descriptor, request, uintptr(unsafe.Pointer(argument))); errno != unix.EINTR {
			return errno == 0
		}
	}
}
