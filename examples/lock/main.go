// Command lock takes a lock, and appends each line of standard input while it has it. At the end of the input it gives the
// lock back. If another process has taken the lock, the log rejects the line, and the program ends with code 1.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"synod.dev/sdk/go/synod"
)

func main() {
	host, _ := os.Hostname()
	holder := flag.String("name", host, "the holder's name")
	silence := flag.Duration("silence", 10*time.Second, "take the lock from a holder that writes nothing for so long")
	flag.Parse()
	if err := run(context.Background(), *holder, *silence, os.Stdin); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, holder string, silence time.Duration, input io.Reader) error {
	client, err := synod.NewClient()
	if err != nil {
		return err
	}
	defer client.Close()
	lock, err := Take(ctx, client, holder, silence)
	if err != nil {
		return err
	}
	fmt.Printf("%s has the lock, with token %d of log %s\n", lock.Holder, lock.Token, lock.LogID)

	lines, scanner := make(chan string), bufio.NewScanner(input)
	go func() {
		defer close(lines)
		for scanner.Scan() {
			lines <- scanner.Text()
		}
	}()
	// A holder with nothing to say shows that it is there.
	alive := time.NewTicker(silence / 4)
	defer alive.Stop()
	for {
		select {
		case line, more := <-lines:
			if !more {
				return errors.Join(scanner.Err(), lock.Release(ctx))
			}
			index, err := lock.Write(ctx, line)
			if err != nil {
				return fmt.Errorf("%q is not written: %w", line, err)
			}
			fmt.Println(index, line)
		case <-alive.C:
			if _, err := lock.Write(ctx, ""); err != nil {
				return err
			}
		}
	}
}
