package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// number rounds to three digits and at most two decimals, and separates thousands.
func number(value float64) string {
	switch {
	case value < 10 || math.IsInf(value, 0) || math.IsNaN(value):
		return fmt.Sprintf("%.2f", value)
	case value < 100:
		return fmt.Sprintf("%.1f", value)
	}
	unit := math.Pow10(int(math.Log10(value)) - 2)
	return thousands(int(math.Round(value/unit) * unit))
}

func thousands(value int) string {
	if value < 1_000 {
		return strconv.Itoa(value)
	}
	return fmt.Sprintf("%s,%03d", thousands(value/1_000), value%1_000)
}

// cell is the median; it is empty if nothing was measured.
func (s series) cell() string {
	if len(s) == 0 || slices.Max(s) == 0 {
		return ""
	}
	return number(s.median())
}

func (s series) cellWithRange() string {
	if len(s) < 2 {
		return s.cell()
	}
	return fmt.Sprintf("%s (%s to %s)", s.cell(), number(slices.Min(s)), number(slices.Max(s)))
}

// table is rows of cells, the first of which has the headings.
type table [][]string

func (t *table) add(cells ...string) { *t = append(*t, cells) }

// String returns Markdown, without the columns that are empty.
func (t table) String() string {
	lines, rule := make([]string, len(t)), ""
	for column := range t[0] {
		if slices.ContainsFunc(t[1:], func(row []string) bool { return row[column] != "" }) {
			rule += "|---"
			for at, row := range t {
				lines[at] += "| " + row[column] + " "
			}
		}
	}
	if rule == "" {
		return ""
	}
	return strings.Join(slices.Insert(lines, 1, rule), "|\n") + "|\n"
}

const atLeast, atMost = "≥", "≤"

func (r report) targets() table {
	t := table{{"work", "profile", "figure", "target", "baseline", "measured", ""}}
	add := func(work, profile, figure, relation string, bound float64, of func(system string) series) {
		if now := of(synodNow); len(now) > 0 {
			result := "**missed**"
			if relation == atLeast && now.median() >= bound || relation == atMost && now.median() <= bound {
				result = "met"
			}
			t.add(work, profile, figure, fmt.Sprint(relation, " ", bound), of(synodBefore).cell(), now.cellWithRange(), result)
		}
	}
	faster := func(work workload, profile, peer string, bound float64) {
		add(work.name, profile, "times "+peer, atLeast, bound, func(system string) series {
			return r.sample(profile, work, system).rates().over(r.sample(profile, work, peer).rates())
		})
	}
	for _, profile := range []string{local, cloud} {
		faster(manyCommands, profile, postgres, 3)
		add(loneCommands.name, profile, "p50 in times of PostgreSQL's", atMost, 1, func(system string) series {
			return r.sample(profile, loneCommands, system).latencies().over(r.sample(profile, loneCommands, postgres).latencies())
		})
	}
	for _, work := range []workload{conditional, keyed} {
		add(work.name, local, "times plain appends", atLeast, 0.7, func(system string) series {
			return r.sample(local, work, system).rates().over(r.sample(local, manyAppends, system).rates())
		})
	}
	faster(loneAppends, local, kafka, 1)
	faster(manyAppends, local, kafka, 1.25)
	faster(batches, local, kafka, 1.25)
	add(loneAppends.name, cloud, "p50 in times of a sync plus a round trip", atMost, 1.3, func(system string) series {
		floor := slices.Clone(r["cloud-appends"].Sync)
		for round, roundTrip := range r["cloud-appends"].RoundTrip {
			floor[round] += roundTrip
		}
		return r.sample(cloud, loneAppends, system).latencies().over(floor)
	})
	faster(scan, local, kafka, 1)
	add("all", "both", "a member's peak memory in MiB", atMost, 160, r.peakMemory)
	return t
}

func (r report) peakMemory(system string) (peak series) {
	for _, part := range r {
		for _, m := range part.Measurements {
			if m.System == system {
				peak = series{slices.Max(append(peak, m.PeakMiB))}
			}
		}
	}
	return peak
}

// details has a section for each part.
func (r report) details() (text string) {
	for _, part := range parts() {
		results, ok := r[part.name]
		if !ok {
			continue
		}
		text += fmt.Sprintf("## `%s`\n\nA sync takes %s ms, and a round trip %s ms.", part.name, results.Sync.cell(), results.RoundTrip.cell())
		if warmUp := results.WarmUp; warmUp != nil && warmUp.IsLevel {
			text += fmt.Sprintf(" Kafka's rate was level after a warm-up of %d s.", warmUp.Seconds)
		} else if warmUp != nil {
			text += fmt.Sprintf(" **Kafka's rate was not level after a warm-up of %d s.**", warmUp.Seconds)
		}
		foreign := sample(results.Measurements).of(func(m measurement) float64 { return m.ForeignLoad * 100 })
		text += fmt.Sprintf(" Other load took %.0f%% of the machine in the median, and at most %.0f%%.\n\n%s\n",
			foreign.median(), slices.Max(foreign), r.partTable(part))
	}
	return text
}

func (r report) partTable(part part) table {
	t := table{{"work", "system", "a second", "p50 ms", "p99 ms", "client µs", "servers µs", "peak MiB", "stream length", "JIT %", "tuning"}}
	for _, work := range part.workloads {
		for _, system := range work.systems {
			if s := r.sample(part.profile, work, system); len(s) > 0 {
				t.add(work.name, system, s.rates().cellWithRange(), s.latencies().cell(),
					s.of(func(m measurement) float64 { return m.P99 }).cell(),
					s.of(func(m measurement) float64 { return m.ClientCPU }).cell(),
					s.of(func(m measurement) float64 { return m.ServerCPU }).cell(),
					series{s[len(s)-1].PeakMiB}.cell(),
					s.of(func(m measurement) float64 { return m.StreamLength }).cell(),
					s.of(func(m measurement) float64 { return m.CompilerLoad * 100 }).cell(), strings.TrimPrefix(s[0].Tuning, "-"))
			}
		}
	}
	return t
}

// cloudEvidence shows what the cloud profile did to a lone append in each system.
func (r report) cloudEvidence() table {
	t := table{{"", "local, ms", "cloud, ms", "delayed syncs", "delayed messages"}}
	t.add("one sync", r["appends"].Sync.cell(), r["cloud-appends"].Sync.cell(), "", "")
	t.add("one round trip", r["appends"].RoundTrip.cell(), r["cloud-appends"].RoundTrip.cell(), "", "")
	for _, system := range published {
		s := r.sample(cloud, loneAppends, system)
		t.add("an append: "+system+r.warmUpMark(cloud, system), r.sample(local, loneAppends, system).latencies().cell(), s.latencies().cell(),
			s.of(func(m measurement) float64 { return m.Syncs.PerOperation }).cell(),
			s.of(func(m measurement) float64 { return m.Messages.PerOperation }).cell())
	}
	return t
}

// summary is the table of the project's README.
func (r report) summary() table {
	t := table{append([]string{"a second"}, published...)}
	for _, work := range []workload{loneCommands, manyCommands, loneAppends, manyAppends, conditional} {
		row := []string{work.name}
		for _, system := range published {
			row = append(row, r.sample(local, work, system).rates().cell())
		}
		t.add(row...)
	}
	return t
}
