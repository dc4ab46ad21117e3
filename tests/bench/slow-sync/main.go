// slow-sync makes a local disk as slow as that of a cloud, for any program and without privileges. It needs Linux 5.19.
//
//	slow-sync DELAY FOLDER PROGRAM [ARGUMENT...]
//
// The process becomes PROGRAM. Each fsync, fdatasync and msync of it and of its descendants waits for DELAY, and is then
// executed. A child process supervises them, and counts them in a new file in FOLDER, as eight little-endian bytes. Writes with
// O_SYNC or through io_uring are not delayed: check the count.
package main

import (
	"encoding/binary"
	"errors"
	"log"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// parentVariable is set for the supervisor, to the id of the process that it supervises.
const parentVariable = "SLOW_SYNC_PARENT"

// listenerDescriptor is the first of the supervisor's ExtraFiles.
const listenerDescriptor = 3

// A filter belongs to a thread, so the same thread must install it and execute the program.
func init() { runtime.LockOSThread() }

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal("usage: slow-sync DELAY FOLDER PROGRAM [ARGUMENT...]")
	}
	delay, err := time.ParseDuration(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	if parent, isSupervisor := os.LookupEnv(parentVariable); isSupervisor {
		runtime.UnlockOSThread()
		go exitWith(parent)
		log.Fatal(runSupervisor(delay, os.Args[2]))
	}
	log.Fatal(execute(os.Args[3:]))
}

// execute returns only if it fails.
func execute(arguments []string) error {
	program, pathErr := exec.LookPath(arguments[0])
	listener, filterErr := installFilter()
	if err := errors.Join(pathErr, filterErr); err != nil {
		return err
	}
	supervisor := exec.Command(os.Args[0], os.Args[1:]...)
	// With one thread, the delays take the least CPU time from the servers.
	supervisor.Env = []string{parentVariable + "=" + strconv.Itoa(os.Getpid()), "GOMAXPROCS=1"}
	supervisor.Stderr, supervisor.ExtraFiles = os.Stderr, []*os.File{listener}
	if err := supervisor.Start(); err != nil {
		return err
	}
	return unix.Exec(program, arguments, os.Environ())
}

// exitWith polls, because a parent that has dropped its privileges cannot deliver a Pdeathsig.
func exitWith(parent string) {
	for strconv.Itoa(os.Getppid()) == parent {
		time.Sleep(time.Second)
	}
	os.Exit(0)
}

func runSupervisor(delay time.Duration, folder string) error {
	file, err := os.CreateTemp(folder, "syncs-")
	if err != nil {
		return err
	}
	count, err := unix.Mmap(int(file.Fd()), 0, 8, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err := errors.Join(err, file.Truncate(8), unix.SetNonblock(listenerDescriptor, true)); err != nil {
		return err
	}
	return supervise(os.NewFile(listenerDescriptor, "seccomp"), delay, func() {
		binary.LittleEndian.PutUint64(count, binary.LittleEndian.Uint64(count)+1)
	})
}
