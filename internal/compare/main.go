//go:build unix

// Command compare measures how fast mq, NATS JetStream and River empty a work queue with handlers
// that do nothing. Run it with `make bench-queues`. River needs the programs of PostgreSQL.
//
// Each measurement starts a new server with its data in TMPDIR, and stores all jobs. The time runs
// from the start of the consumer until the server has processed all acknowledgements. mq and NATS
// run in this process, and their clients use TCP. PostgreSQL uses a Unix socket.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

var payload = strings.Repeat("0123456789", 10)

// measurement returns the time that a system needs to finish jobs. dir is an empty directory.
type measurement func(ctx context.Context, dir string, jobs int) (time.Duration, error)

var systems = []struct {
	name, synced string
	measure      measurement
}{
	{"mq, Run, Prefetch 500", "always", measureMQ(1, 500, runHandlers)},
	{"mq, Run, Concurrency 500", "always", measureMQ(500, 0, runHandlers)},
	{"mq, Run, Concurrency 2000", "always", measureMQ(2000, 0, runHandlers)},
	{"mq, Poll(500)", "always", measureMQ(1, 0, pollRecords)},
	{"JetStream, Consume, 500 ahead", "every 2 minutes", measureJetStream},
	{"River, 2000 workers", "always", measureRiver},
}

func main() {
	jobs := flag.Int("jobs", 300_000, "jobs in each measurement")
	rounds := flag.Int("rounds", 3, "measurements of each system")
	only := flag.String("only", "", "regular expression for the names of the systems")
	flag.Parse()
	if err := run(*jobs, *rounds, *only); err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func run(jobs, rounds int, only string) error {
	if jobs < 1 || rounds < 1 {
		return errors.New("-jobs and -rounds must be at least 1")
	}
	wanted, err := regexp.Compile(only)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	rates := make([][]float64, len(systems))
	for range rounds { // the systems take turns, so that other load affects all of them
		for i, s := range systems {
			if !wanted.MatchString(s.name) {
				continue
			}
			took, err := s.measure.once(ctx, jobs)
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			fmt.Fprintf(os.Stderr, "%s: %v\n", s.name, took.Round(time.Millisecond))
			rates[i] = append(rates[i], float64(jobs)/took.Seconds())
		}
	}
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "SYSTEM\tSYNCED\tMEDIAN JOBS/S\tLOWEST\tHIGHEST")
	for i, r := range rates {
		if slices.Sort(r); len(r) > 0 {
			fmt.Fprintf(table, "%s\t%s\t%.0f\t%.0f\t%.0f\n", systems[i].name, systems[i].synced, r[rounds/2], r[0], r[rounds-1])
		}
	}
	return table.Flush()
}

func (m measurement) once(ctx context.Context, jobs int) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	dir, err := os.MkdirTemp("", "mq-compare")
	if err != nil {
		return 0, err
	}
	runtime.GC()
	took, err := m(ctx, dir, jobs)
	return took, errors.Join(err, os.RemoveAll(dir))
}

// until calls done each millisecond, until it returns true or an error.
func until(ctx context.Context, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Millisecond):
		}
	}
}
