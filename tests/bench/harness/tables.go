package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

// markdownTable aligns its first textColumns to the left, and the numbers in the others to the right.
func markdownTable(textColumns int, header []string, rows [][]string) string {
	alignments := slices.Concat(slices.Repeat([]string{"---"}, textColumns), slices.Repeat([]string{"--:"}, len(header)-textColumns))
	var lines []string
	for _, cells := range slices.Concat([][]string{header, alignments}, rows) {
		lines = append(lines, "| "+strings.Join(cells, " | ")+" |")
	}
	return strings.Join(lines, "\n")
}

// figure rounds to three significant digits, which is more than two runs agree on. A value that is missing or negligible gives an
// empty cell.
func figure(value float64) string {
	if value < 0.01 {
		return ""
	}
	decimals := 2 - int(math.Floor(math.Log10(value)))
	if decimals > 0 {
		return strconv.FormatFloat(value, 'f', decimals, 64)
	}
	unit := math.Pow10(-decimals)
	return humanize.Comma(int64(math.Round(value/unit) * unit))
}

func (r *report) rowsWhere(isWanted func(rowResult) bool) []rowResult {
	return slices.DeleteFunc(slices.Clone(r.Rows), func(result rowResult) bool { return !isWanted(result) })
}

func (r *report) rowsOf(environment profile) []rowResult {
	return r.rowsWhere(func(result rowResult) bool { return result.Profile == environment.Name })
}

func (r *report) description() string {
	var versions []string
	for _, name := range systems {
		if version, isMeasured := r.Versions[name]; isMeasured {
			versions = append(versions, fmt.Sprintf("%s %s", name, version))
		}
	}
	foreignLoad := 0.0
	for _, result := range r.Rows {
		for _, figures := range result.Systems {
			foreignLoad = max(foreignLoad, figures.ForeignLoad)
		}
	}
	return fmt.Sprintf("The figures are from one run on %s, on a machine with %s. The systems were %s. The run had %s streams and turns "+
		"of %.0f seconds, and other programs used at most %.0f%% of the machine in any turn.",
		r.Date, r.Machine, strings.Join(versions, ", "), humanize.Comma(int64(r.Streams)), r.Turn.Seconds(), 100*foreignLoad)
}

func ratesTable(results []rowResult) string {
	measured := slices.DeleteFunc(slices.Clone(systems), func(name system) bool {
		return !slices.ContainsFunc(results, func(result rowResult) bool { return result.Systems[name].PerSecond > 0 })
	})
	header := []string{"operations a second"}
	for _, name := range measured {
		header = append(header, string(name))
	}
	var rows [][]string
	for _, result := range results {
		cells := []string{result.Title}
		for _, name := range measured {
			cells = append(cells, figure(result.Systems[name].PerSecond))
		}
		rows = append(rows, append(cells, fmt.Sprintf("%.2f", result.ratio())))
	}
	return markdownTable(1, append(header, "Synod ÷ best other"), rows)
}

// headlineTable has the rows that the README shows.
func (r *report) headlineTable() string {
	shown := part{profile: cloud, rows: []row{commandAtFollower, commandsOf256, appendsOf256, loads}}
	return ratesTable(r.rowsWhere(func(result rowResult) bool {
		return slices.ContainsFunc(shown.rows, func(wanted row) bool { return shown.name(wanted) == result.Name })
	}))
}

func costsTable(results []rowResult) string {
	header := []string{"work", "system", "p50 ms", "p99 ms", "leader µs", "follower µs", "application µs", "stream length", "clients in a pod"}
	var rows [][]string
	for _, result := range results {
		for _, name := range systems {
			if figures, isMeasured := result.Systems[name]; isMeasured {
				rows = append(rows, []string{result.Title, string(name), figure(figures.P50), figure(figures.P99), figure(figures.Leader),
					figure(figures.Follower), figure(figures.Application), figure(figures.StreamLength), strconv.Itoa(figures.Clients)})
			}
		}
	}
	return markdownTable(2, header, rows)
}

// sizingTable divides by the time of the busier role, because any member can have either. It leaves out the rows of a single
// caller, in which the two followers have different work.
func (r *report) sizingTable() string {
	var rows [][]string
	for _, result := range r.rowsOf(cloud) {
		if figures := result.Systems[synodSystem]; result.Callers > 1 {
			rows = append(rows, []string{result.Title, figure(1e6 / max(figures.Leader, figures.Follower))})
		}
	}
	return markdownTable(1, []string{"work", "operations a second for each core of a member"}, rows)
}

func (r *report) memorySentence() string {
	return fmt.Sprintf("With the default memory budget of 64 MiB, no member used more than %.0f MiB in any of the workloads.", r.PeakResidentMiB)
}

func (r *report) failoverTable() string {
	var rows [][]string
	for _, result := range r.Failovers {
		pauses := result.Pauses
		rows = append(rows, []string{result.Fault, strconv.Itoa(len(pauses)), figure(pauses[len(pauses)/2]), figure(pauses[len(pauses)-1])})
	}
	return markdownTable(1, []string{"fault", "times", "median pause, ms", "longest pause, ms"}, rows)
}

// text has everything that the run has measured.
func (r *report) text() string {
	sections := []string{r.description()}
	for _, environment := range []profile{cloud, loopback} {
		if results := r.rowsOf(environment); len(results) > 0 {
			sections = append(sections, environment.Name+":", ratesTable(results), costsTable(results))
		}
	}
	if len(r.Rows) > 0 {
		sections = append(sections, r.memorySentence())
	}
	if len(r.Failovers) > 0 {
		sections = append(sections, r.failoverTable())
	}
	return strings.Join(sections, "\n\n")
}
