package main

import (
	"cmp"

	"synod.dev/sdk/go/synod"
)

type projectionArguments struct {
	Position string `json:"position"`
	// Rival is the position that another writer stores just before the first batch.
	Rival  string `json:"rival"`
	Redact bool   `json:"redact"`
}

func project(c call) (any, error) {
	entries, redacted, sizes := []object{}, []object{}, []int{}
	projection := synod.Projection{Query: c.Query.of(), Consumer: c.Name}
	projection.Position = func() (string, error) { return c.Position, nil }
	projection.Apply = func(batch synod.Batch) (bool, error) {
		if c.Position, c.Rival = cmp.Or(c.Rival, c.Position), ""; batch.Previous != c.Position {
			return false, nil
		}
		c.Position = batch.Position
		for _, entry := range batch.Entries {
			entries = append(entries, entryJSON(entry))
		}
		if len(batch.Entries) > 0 {
			sizes = append(sizes, len(batch.Entries))
		}
		return true, nil
	}
	if c.Redact {
		projection.Redact = func(entries []synod.Entry) error {
			for _, entry := range entries {
				redacted = append(redacted, entryJSON(entry))
			}
			return nil
		}
	}
	err := c.client.Project(c.ctx, projection, synod.UntilTail())
	return object{"position": c.Position, "entries": entries, "redacted": redacted, "sizes": sizes}, err
}
