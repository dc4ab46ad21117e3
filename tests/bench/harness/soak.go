package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"
)

// soakRetention is the number of entries that the log retains. With a limit, the size of its files can stay constant.
const soakRetention = "1000000"

type soakSample struct {
	Minute    int
	PerSecond float64
	P99       float64
	footprint
}

// soak appends at full speed, and prints the rate and the resources of the members each minute.
func soak(options *options) error {
	members, err := startCluster(synodSystem, loopback, options)
	if err != nil {
		return err
	}
	defer members.remove()
	order, err := members.nodesFromLeader()
	if err != nil {
		return err
	}
	if err := members.administer(order[0], "settings", "--retain-entries", soakRetention); err != nil {
		return err
	}
	for minute := 1; minute <= options.minutes; minute++ {
		figures, turnErr := members.runTurn(appendsOf256, 1, time.Minute)
		used, footprintErr := members.footprint()
		if err := errors.Join(turnErr, footprintErr); err != nil {
			return fmt.Errorf("minute %d: %w", minute, err)
		}
		if options.output == "json" {
			err = json.NewEncoder(os.Stdout).Encode(soakSample{minute, figures.PerSecond, figures.P99, used})
		} else {
			_, err = fmt.Printf("minute %d: %.0f appends a second, p99 %.1f ms, %.0f MiB of memory, %.0f MiB on disk, %d open files\n",
				minute, figures.PerSecond, figures.P99, used.ResidentMiB, used.DiskMiB, used.OpenFiles)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
