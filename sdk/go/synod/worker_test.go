package synod_test

import (
	"context"
	"errors"
	"regexp"
	"strconv"
	"testing"
	"time"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

func TestFailuresKeepTheirOriginAndAHungHandlerEndsItsWorker(t *testing.T) {
	ctx, client := t.Context(), synodtest.Start(t, 1).Client(0)
	queue, stream := client.Queue("q"), client.Stream("a")
	orPanic(queue.Create(ctx, synod.QueueConfig{Query: stream.Query(), MaxAttempts: 1, JobTimeout: time.Second}))
	for range 3 {
		orPanic(stream.Append(ctx, nil))
	}
	err := queue.Work(ctx, func(_ context.Context, job synod.Job) error {
		switch job.Entry.Index {
		case 1:
			_, err := strconv.Atoi("four")
			return err
		case 2:
			panic("no address")
		}
		<-ctx.Done()
		return nil
	})
	assertPrints(t, "true", errors.Is(err, synod.ErrLeaseLost))
	for at, want := range []string{`^\*strconv.NumError: .*"four"`, `^panic: no address\nworker_test.go:\d+ in `, "timeout|timed out"} {
		if job := orPanic(queue.Job(ctx, uint64(at+1), synod.Linearizable)); !regexp.MustCompile(want).MatchString(job.Error) {
			t.Errorf("job %d has the error %q", at+1, job.Error)
		}
	}
}
