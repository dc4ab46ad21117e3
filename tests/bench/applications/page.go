package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

const pageFolder = "docs/benchmarks/"

// published are the systems of the charts and of the README.
var published = []string{synodNow, postgres, kafka, kafkaFlushed}

// checkComplete rejects a report that lacks a part, or mixes runs that cannot be compared.
func (r report) checkComplete() error {
	for _, name := range partNames() {
		if len(r[name].Peers) == 0 {
			return fmt.Errorf("the report lacks the part %s, or its peers: measure it", name)
		}
		if first := partNames()[0]; r[name].Setup != r[first].Setup {
			return fmt.Errorf("%s has the setup %+v, but %s has %+v: measure again", first, r[first].Setup, name, r[name].Setup)
		}
	}
	return nil
}

func writePage(r report) error {
	if err := r.checkComplete(); err != nil {
		return err
	}
	part := r["appends"]
	origin := fmt.Sprintf("Measured on %s with %s: %s. Medians of %d rounds of %v s, with their range; %s streams; %s entries are read.\n\n",
		part.Date, strings.Join(part.Peers, " and "), part.Setup.Machine, part.Setup.Rounds, part.Setup.Seconds,
		thousands(part.Setup.Streams), thousands(part.Setup.ScanEntries))
	note := ""
	for _, profile := range []string{local, cloud} {
		if r.warmUpMark(profile, kafka) != "" {
			note += "\n† In the " + profile + " profile, Kafka's warm-up ended at its time limit: it may get faster.\n"
		}
	}
	writeChart := func(file string, panels ...[]bar) error {
		return os.WriteFile(pageFolder+file, []byte(chart(panels)), 0o644)
	}
	kinds := []bar{
		{label: "Synod's appends, 256 clients"},
		{"plain", synodNow, r.sample(local, manyAppends, synodNow).rates()},
		{"conditional", synodNow, r.sample(local, conditional, synodNow).rates()},
		{"with an idempotency key", synodNow, r.sample(local, keyed, synodNow).rates()},
	}
	return errors.Join(
		writeChart("commands.svg", r.panel(loneCommands), r.panel(manyCommands), r.panel(manyLoads)),
		writeChart("appends.svg", r.panel(loneAppends), r.panel(manyAppends), r.panel(batches), kinds),
		writeChart("reading.svg", r.panel(scan)),
		replaceBlock(pageFolder+"README.md", "targets", origin+r.targets().String()+note),
		replaceBlock(pageFolder+"README.md", "charts", "![Commands and loads a second](commands.svg)\n\n"+
			"![Entries appended a second](appends.svg)\n\n![Entries read a second](reading.svg)"),
		replaceBlock(pageFolder+"README.md", "cloud", r.cloudEvidence().String()),
		replaceBlock(pageFolder+"figures.md", "details", origin+r.details()),
		replaceBlock("README.md", "summary", r.summary().String()),
	)
}

// warmUpMark marks the figures of a Kafka whose rate was not level.
func (r report) warmUpMark(profile, system string) string {
	for _, part := range r {
		if part.Profile == profile && part.WarmUp != nil && !part.WarmUp.IsLevel && (system == kafka || system == kafkaFlushed) {
			return " †"
		}
	}
	return ""
}

// replaceBlock replaces the text between two comments of a Markdown file.
func replaceBlock(path, name, content string) error {
	begin, end := fmt.Sprintf("<!-- %s: written by `make bench-page` -->\n", name), fmt.Sprintf("<!-- end of %s -->\n", name)
	before, rest, _ := strings.Cut(readText(path), begin)
	_, after, ok := strings.Cut(rest, end)
	if !ok {
		return fmt.Errorf("%s needs the lines %q and %q", path, begin, end)
	}
	return os.WriteFile(path, []byte(before+begin+"\n"+strings.TrimSpace(content)+"\n\n"+end+after), 0o644)
}

// bar is a line of a chart. The first of a panel has only a label, which is the title.
type bar struct {
	label, system string
	rates         series
}

func (r report) panel(work workload) []bar {
	bars := []bar{{label: strings.ToUpper(work.name[:1]) + work.name[1:]}}
	for _, profile := range []string{local, cloud} {
		for _, system := range published {
			if rates := r.sample(profile, work, system).rates(); len(rates) > 0 {
				bars = append(bars, bar{system + " (" + profile + ")" + r.warmUpMark(profile, system), system, rates})
			}
		}
	}
	return bars
}

// chart draws medians as bars from zero, and the range of the rounds as a line. Each panel has its own scale.
func chart(panels [][]bar) string {
	const left, width, lineHeight = 190.0, 420.0, 20
	colours := map[string]string{synodNow: "#d6456b", postgres: "#6aa85c", kafka: "#5b93c4", kafkaFlushed: "#a9c6e0"}
	var body strings.Builder
	y := 0
	draw := func(format string, arguments ...any) { fmt.Fprintf(&body, format+"\n", arguments...) }
	for _, bars := range panels {
		y += lineHeight * 3 / 2
		draw(`<text x="12" y="%d" font-weight="bold">%s</text>`, y-4, bars[0].label)
		largest := 1.0
		for _, bar := range bars[1:] {
			largest = max(largest, slices.Max(bar.rates))
		}
		for _, bar := range bars[1:] {
			y += lineHeight
			scale := width / largest
			low, high := left+slices.Min(bar.rates)*scale, left+slices.Max(bar.rates)*scale
			draw(`<text x="%.0f" y="%d" text-anchor="end">%s</text>`, left-8, y, bar.label)
			draw(`<rect x="%.0f" y="%d" width="%.1f" height="14" fill="%s"/>`, left, y-12, bar.rates.median()*scale, colours[bar.system])
			draw(`<path d="M%.1f %dH%.1f" stroke="black"/>`, low, y-5, high)
			draw(`<text x="%.1f" y="%d">%s/s</text>`, high+6, y, bar.rates.cell())
		}
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="720" height="%[1]d" viewBox="0 0 720 %[1]d" font-family="sans-serif" font-size="13">
<rect width="720" height="%[1]d" fill="white"/>
%[2]s</svg>
`, y+lineHeight, body.String())
}
