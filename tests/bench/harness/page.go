package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
)

// writePages replaces the figures in the manual with those of a complete run.
func writePages(results *report) error {
	if !results.IsComplete {
		return errors.New("the pages need a run of every row: run `make bench NAME=results` without naming rows")
	}
	pages := map[string]map[string]string{
		"README.md":              {"summary": results.headlineTable()},
		"docs/operate/sizing.md": {"load": results.sizingTable()},
		"docs/reference/benchmarks.md": {
			"run":      results.description(),
			"cloud":    ratesTable(results.rowsOf(cloud)),
			"loopback": ratesTable(results.rowsOf(loopback)),
			"costs":    costsTable(results.rowsOf(cloud)),
			"memory":   results.memorySentence(),
			"failover": results.failoverTable(),
		},
	}
	for path, blocks := range pages {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		page := string(content)
		for name, block := range blocks {
			if page, err = replaceBlock(page, name, block); err != nil {
				return fmt.Errorf("%s: %w", path, err)
			}
		}
		if err := os.WriteFile(path, []byte(page), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// replaceBlock replaces the text between a pair of comments.
func replaceBlock(page, name, block string) (string, error) {
	start, end := "<!-- "+name+": written by `make bench NAME=page` -->", "<!-- end of "+name+" -->"
	before, rest, hasStart := strings.Cut(page, start)
	_, after, hasEnd := strings.Cut(rest, end)
	if !hasStart || !hasEnd {
		return "", fmt.Errorf("the comments %s and %s are missing", start, end)
	}
	return before + start + "\n\n" + block + "\n\n" + end + after, nil
}
