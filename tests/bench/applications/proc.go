package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// tick is the unit of CPU times in /proc.
const tick = 10 * time.Millisecond

// readText returns "" for a file that cannot be read, as those of a process that has ended.
func readText(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

// sumFields adds the numbers at these positions of a text.
func sumFields(text string, positions ...int) (sum int) {
	fields := strings.Fields(text)
	for _, at := range positions {
		if at < len(fields) {
			number, _ := strconv.Atoi(fields[at])
			sum += number
		}
	}
	return sum
}

// lineAfter returns the rest of the first line that contains label.
func lineAfter(text, label string) string {
	_, rest, _ := strings.Cut(text, label)
	line, _, _ := strings.Cut(rest, "\n")
	return line
}

// process is a process id.
type process int

func (p process) path(file string) string { return fmt.Sprintf("/proc/%d/%s", p, file) }

func (p process) children() (all []process) {
	for field := range strings.FieldsSeq(readText(p.path(fmt.Sprintf("task/%d/children", p)))) {
		all = append(all, process(sumFields(field, 0)))
	}
	return all
}

// cpuTime includes the children that have ended.
func (p process) cpuTime() time.Duration {
	return time.Duration(sumFields(lineAfter(readText(p.path("stat")), ") "), 11, 12, 13, 14)) * tick
}

// compilerTime is the CPU time of a JVM's JIT compilers.
func (p process) compilerTime() (sum time.Duration) {
	threads, _ := filepath.Glob(p.path("task/*/stat")) // The pattern is valid.
	for _, thread := range threads {
		sum += time.Duration(sumFields(lineAfter(readText(thread), "CompilerThre) "), 11, 12)) * tick
	}
	return sum
}

// peakMiB is the largest resident memory since the start.
func (p process) peakMiB() float64 {
	return float64(sumFields(lineAfter(readText(p.path("status")), "VmHWM:"), 0)) / 1024
}

// busyTime is the CPU time that the machine has spent on processes, or lost to its hypervisor.
func busyTime() time.Duration {
	return time.Duration(sumFields(lineAfter(readText("/proc/stat"), "cpu "), 0, 1, 2, 7)) * tick
}

func describeMachine() string {
	return fmt.Sprintf("%d cores (%s), %.0f GiB, Linux %s", runtime.NumCPU(), lineAfter(readText("/proc/cpuinfo"), "model name\t: "),
		float64(sumFields(readText("/proc/meminfo"), 1))/(1<<20), strings.TrimSpace(readText("/proc/sys/kernel/osrelease")))
}
