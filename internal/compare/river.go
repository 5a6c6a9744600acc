//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

type riverJob struct {
	Payload string `json:"payload"`
}

func (riverJob) Kind() string { return "job" }

// measureRiver uses the workers and fetch intervals of `river bench`. River's defaults are slower.
func measureRiver(ctx context.Context, dir string, jobs int) (_ time.Duration, err error) {
	stop, err := startPostgres(dir)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	pool, err := pgxpool.New(ctx, "user=river dbname=postgres port=5432 pool_max_conns=50 host="+dir)
	if err != nil {
		return 0, err
	}
	defer pool.Close()
	driver := riverpgxv5.New(pool)
	migrator, err := rivermigrate.New(driver, nil)
	if err != nil {
		return 0, err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return 0, err
	}
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[riverJob]) error { return nil }))
	client, err := river.NewClient(driver, &river.Config{
		Workers: workers, Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 2000}},
		FetchCooldown: 2 * time.Millisecond, FetchPollInterval: 20 * time.Millisecond,
	})
	if err != nil {
		return 0, err
	}
	for batch := range slices.Chunk(slices.Repeat([]river.InsertManyParams{{Args: riverJob{payload}}}, jobs), 5000) {
		if _, err := client.InsertManyFast(ctx, batch); err != nil {
			return 0, err
		}
	}
	if _, err := pool.Exec(ctx, "VACUUM ANALYZE river_job"); err != nil {
		return 0, err
	}
	// River sends an event after it has stored the result. It drops events if the channel is full.
	completed, unsubscribe := client.SubscribeConfig(&river.SubscribeConfig{ChanSize: jobs, Kinds: []river.EventKind{river.EventKindJobCompleted}})
	defer unsubscribe()
	if err := client.Start(ctx); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, client.Stop(ctx)) }()

	began := time.Now()
	for range jobs {
		select {
		case <-completed:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return time.Since(began), ctx.Err()
}

// startPostgres starts a private server with its socket in dir. It syncs each commit, and has enough
// memory for all jobs.
func startPostgres(dir string) (stop func() error, err error) {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if path, err := exec.LookPath("initdb"); err == nil {
		found = append(found, path)
	}
	if len(found) == 0 {
		return nil, errors.New("install PostgreSQL: initdb is neither in PATH nor where Debian installs it")
	}
	var user syscall.SysProcAttr
	if os.Geteuid() == 0 { // PostgreSQL does not run as root
		const nobody = 65534
		user.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		if err := os.Chown(dir, nobody, nobody); err != nil {
			return nil, err
		}
	}
	run := func(program string, args ...string) error {
		cmd := exec.Command(filepath.Join(filepath.Dir(found[0]), program), append([]string{"-D", "data"}, args...)...)
		cmd.Dir, cmd.SysProcAttr = dir, &user
		if out, err := cmd.CombinedOutput(); err != nil {
			log, _ := os.ReadFile(filepath.Join(dir, "log"))
			return fmt.Errorf("%s: %w: %s%s", program, err, out, log)
		}
		return nil
	}
	if err := run("initdb", "-U", "river", "-A", "trust", "-E", "UTF8", "--no-locale"); err != nil {
		return nil, err
	}
	if err := run("pg_ctl", "-w", "-l", "log", "-o", "-h '' -p 5432 -c shared_buffers=1GB -c max_wal_size=4GB -k "+dir, "start"); err != nil {
		return nil, err
	}
	return func() error { return run("pg_ctl", "-m", "immediate", "stop") }, nil
}
