package main

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/prometheus/procfs"
)

const mebibyte = 1 << 20

// usage is a reading of the CPU seconds that have been used so far.
type usage struct {
	// servers has a value for each node, which includes the server's child processes.
	servers [nodes]float64
	pods    float64
	// foreign is the time of everything that the benchmark has not started.
	foreign float64
	// delayedSyncs has the count of each server; it is empty if the profile has no delay.
	delayedSyncs []uint64
}

func (u usage) serversCPU() float64 { return u.servers[0] + u.servers[1] + u.servers[2] }

func (c *cluster) usage() (usage, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return usage{}, err
	}
	machine, machineErr := proc.Stat()
	processes, processesErr := proc.AllProcs()
	if err := errors.Join(machineErr, processesErr); err != nil {
		return usage{}, err
	}
	total := machine.CPUTotal
	reading := usage{foreign: total.User + total.Nice + total.System + total.IRQ + total.SoftIRQ + total.Steal}
	if reading.delayedSyncs, err = c.delayedSyncs(); err != nil {
		return usage{}, err
	}
	for _, process := range processes {
		stat, err := process.Stat()
		if err != nil {
			continue // The process has ended.
		}
		// The benchmark has a PID namespace of its own, so it has started every process that it sees.
		reading.foreign -= stat.CPUTime()
		for node, running := range c.servers {
			pid := running.process.Process.Pid
			if stat.PID == pid || stat.PPID == pid && stat.Comm != "slow-sync" {
				reading.servers[node] += stat.CPUTime()
			}
		}
		for _, running := range c.pods {
			if stat.PID == running.process.Process.Pid {
				reading.pods += stat.CPUTime()
			}
		}
	}
	return reading, nil
}

// delayedSyncs reads the counts that slow-sync keeps.
func (c *cluster) delayedSyncs() (counts []uint64, err error) {
	files, _ := filepath.Glob(filepath.Join(c.dir, "syncs-*")) // The pattern is valid.
	for _, file := range files {
		content, readErr := os.ReadFile(file)
		var count uint64
		_, decodeErr := binary.Decode(content, binary.LittleEndian, &count)
		if err := errors.Join(readErr, decodeErr); err != nil {
			return nil, err
		}
		counts = append(counts, count)
	}
	return counts, nil
}

// syncedServers returns how many servers have had a sync delayed since an earlier reading.
func (u usage) syncedServers(earlier usage) (servers int) {
	for at, count := range earlier.delayedSyncs {
		if u.delayedSyncs[at] > count {
			servers++
		}
	}
	return servers
}

// footprint has the largest value of each resource among a cluster's servers.
type footprint struct {
	ResidentMiB     float64
	PeakResidentMiB float64
	DiskMiB         float64
	OpenFiles       int
}

func (c *cluster) footprint() (largest footprint, err error) {
	for node, running := range c.servers {
		process, err := procfs.NewProc(running.process.Process.Pid)
		if err != nil {
			return largest, err
		}
		status, statusErr := process.NewStatus()
		files, filesErr := process.FileDescriptorsLen()
		disk, diskErr := bytesOnDisk(c.dataDir(node))
		if err := errors.Join(statusErr, filesErr, diskErr); err != nil {
			return largest, err
		}
		largest.ResidentMiB = max(largest.ResidentMiB, float64(status.VmRSS)/mebibyte)
		largest.PeakResidentMiB = max(largest.PeakResidentMiB, float64(status.VmHWM)/mebibyte)
		largest.DiskMiB = max(largest.DiskMiB, float64(disk)/mebibyte)
		largest.OpenFiles = max(largest.OpenFiles, files)
	}
	return largest, nil
}

// bytesOnDisk counts allocated blocks, and skips the files that a running server removes meanwhile.
func bytesOnDisk(dir string) (bytes int64, err error) {
	err = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var stat syscall.Stat_t
		if err == nil {
			err = syscall.Lstat(path, &stat)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		bytes += stat.Blocks * 512
		return err
	})
	return bytes, err
}
