package main

import (
	"strings"
	"testing"
)

func TestATargetIsTheMedianOfRatiosWithinRounds(t *testing.T) {
	part := partReport{Profile: local}
	// The ratio of the medians would be 3, and meet the target.
	for _, rates := range [][2]float64{{10, 5}, {30, 20}, {40, 10}} {
		part.Measurements = append(part.Measurements,
			measurement{System: synodNow, Work: manyCommands.name, Rate: rates[0], PeakMiB: 170 - rates[0]},
			measurement{System: postgres, Work: manyCommands.name, Rate: rates[1]})
	}
	got := report{"commands": part}.targets().String()
	for _, want := range []string{"≥ 3 | 2.00 (1.50 to 4.00) | **missed**", "≤ 160 | 160 | met"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in\n%s", want, got)
		}
	}
}

func TestAPageNeedsAllPartsOfOneServer(t *testing.T) {
	results := report{}
	for _, name := range partNames() {
		if results.checkComplete() == nil {
			t.Errorf("accepted without %s", name)
		}
		results[name] = partReport{Peers: []string{postgres}}
	}
	if err := results.checkComplete(); err != nil {
		t.Error(err)
	}
	results["appends"] = partReport{Peers: []string{postgres}, Setup: setup{Server: "another"}}
	if results.checkComplete() == nil {
		t.Error("accepted two servers")
	}
}

func TestWarmUpContinuesWhileTheRateRisesOrTheCompilerWorks(t *testing.T) {
	slow, fast, compiling := measurement{Rate: 100}, measurement{Rate: 110}, measurement{Rate: 100, CompilerLoad: 0.2}
	isLevelAt := func(last measurement) bool { return isLevel(sample{slow, slow, slow, last, last, last}) }
	if !isLevelAt(slow) || isLevelAt(fast) || isLevelAt(compiling) {
		t.Error(isLevelAt(slow), isLevelAt(fast), isLevelAt(compiling))
	}
}

func TestOnlyKafkaWithoutSyncsMayBypassTheSlowDisk(t *testing.T) {
	for _, system := range allSystems {
		if err := checkDelayed(measurement{System: system, P50: 3, Messages: delays{PerOperation: 4}}); (err == nil) != (system == kafka) {
			t.Errorf("%s: %v", system, err)
		}
	}
}
