package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"synod.dev/tests/bench/turn"
)

func TestEverySystemGetsAllCallersOfARow(t *testing.T) {
	for _, planned := range plan {
		for _, workload := range planned.rows {
			for _, name := range workload.systems() {
				if callers := workload.callersByPod(name); callers[0]+callers[1]+callers[2] != workload.callers {
					t.Errorf("%s, %s: %v", workload.id, name, callers)
				}
			}
		}
	}
}

func TestSummaryAddsRatesAndMergesLatencies(t *testing.T) {
	resultOf := func(microseconds, count int64, elapsed time.Duration) turn.Result {
		latencies := turn.NewHistogram()
		if err := latencies.RecordValues(microseconds, count); err != nil {
			t.Fatal(err)
		}
		return turn.Result{Elapsed: elapsed, Latencies: latencies.Export(), LoadedEntries: 10 * count}
	}
	figures, operations := summarize([]turn.Result{resultOf(100, 90, time.Second), resultOf(200, 10, 2*time.Second)})
	if want := (measurement{PerSecond: 95, P50: 0.1, P99: 0.2, Longest: 0.2, StreamLength: 10}); figures != want || operations != 100 {
		t.Errorf("got %+v of %v operations", figures, operations)
	}
}

func TestRatioIsToTheFastestOtherSystem(t *testing.T) {
	table := ratesTable([]rowResult{{Title: "appends", Systems: map[system]measurement{
		synodSystem: {PerSecond: 12_345}, etcdSystem: {PerSecond: 99.94}, natsSystem: {PerSecond: 4_938},
	}}})
	if want := "| appends | 12,300 | 99.9 | 4,940 | 2.50 |"; !strings.HasSuffix(table, want) || strings.Contains(table, "PostgreSQL") {
		t.Errorf("got\n%s", table)
	}
}

func TestOnlyTheNamedBlockIsReplaced(t *testing.T) {
	const start, end = "a\n<!-- run: written by `make bench NAME=page` -->\n\n", "\n\n<!-- end of run -->\nb"
	if page, err := replaceBlock(start+"old"+end, "run", "new"); err != nil || page != start+"new"+end {
		t.Errorf("got %q, %v", page, err)
	}
	if _, err := replaceBlock(start+"old"+end, "costs", "new"); err == nil {
		t.Error("a missing block was not reported")
	}
}

func TestPartialRunIsNotPublished(t *testing.T) {
	if err := writePages(&report{}); err == nil || !strings.Contains(err.Error(), "every row") {
		t.Errorf("got %v", err)
	}
}

func TestPacketReturnsFromItsDestination(t *testing.T) {
	packet := func(source, destination byte) []byte {
		return []byte{0x45, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 192, 0, 2, source, 192, 0, 2, destination, 42}
	}
	if reflected := reflectPacket(packet(1, 2)); !bytes.Equal(reflected, packet(2, 1)) {
		t.Errorf("got %v", reflected)
	}
	if reflectPacket(append([]byte{0x60}, make([]byte, 39)...)) != nil {
		t.Error("an IPv6 packet was returned")
	}
}

func TestOnlyTheCgroupOfTheCPUControllerCounts(t *testing.T) {
	for groups, want := range map[string]bool{
		"4:memory:/job\n3:cpuset:/job\n1:cpu:/\n0::/job\n": true,
		"1:cpu,cpuacct:/job\n0::/\n":                       false,
		"0::/job\n":                                        false,
	} {
		if isInRootCPUGroup(groups) != want {
			t.Errorf("wrong for %q", groups)
		}
	}
}
