//go:build unix

package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli/clitest"
)

// Workers of a queue group handle jobs with keys, delays and failures, while brokers and workers
// are killed and workers are paused. queueHistory has the rules. `make kill-queue` runs for minutes.
func TestQueue_HandlesEachJobInOrderWhenProcessesCrash(t *testing.T) {
	t.Parallel()
	setting := os.Getenv("MQ_TEST_KILL_FOR")
	if setting == "" {
		q := startQueueGroup(t, 2_000)
		q.phase(0, 2_000, 2*time.Second, q.killWorker, q.pauseWorker, q.killBroker)
		// Other tests load the machine, so locks of running workers may expire.
		q.verify(faultLostLock, faultLostCounts)
		return
	}
	length, err := time.ParseDuration(setting)
	must(t, err)
	jobs := int(length.Milliseconds() * 1_000_000 / (5 * time.Minute).Milliseconds())
	q := startQueueGroup(t, jobs)
	// In the first phase, nothing excuses a duplicate or a lost count.
	q.phase(0, jobs/4, length/4, q.killBroker)
	q.phase(jobs/4, jobs, length*3/4, q.killWorker, q.killWorker, q.pauseWorker, q.killBroker)
	q.verify()
}

const queuePartitions = 3

// queueGroup is a cluster with worker processes, which append to one journal.
type queueGroup struct {
	*clusterProcess
	endpoint *mq.Client
	journal  *os.File
	workers  [4]workerProcess
	started  uint32
	history  queueHistory
	events   []string
	counts   map[string]int // of events, by kind
}

type workerProcess struct {
	*exec.Cmd
	id      uint32
	resumes instant // the end of its last pause
}

func startQueueGroup(t *testing.T, jobs int) *queueGroup {
	t.Helper()
	q := &queueGroup{clusterProcess: startCluster(t), history: queueHistory{jobs: make([]queueJob, jobs)}, counts: make(map[string]int)}
	q.run("topic", "create", "t", "-p", strconv.Itoa(queuePartitions), "-r", "3")
	var err error
	q.endpoint, err = mq.Dial(t.Context(), mq.ClientConfig{Brokers: q.addrs[:]})
	must(t, err)
	t.Cleanup(func() { _ = q.endpoint.Close() })
	q.journal, err = os.OpenFile(filepath.Join(t.TempDir(), "journal"), os.O_APPEND|os.O_CREATE|os.O_RDWR, 0o600)
	must(t, err)
	t.Cleanup(func() { _ = q.journal.Close() })
	for i := range q.workers {
		q.startWorker(&q.workers[i])
	}
	t.Cleanup(q.logFailure)
	return q
}

func (q *queueGroup) startWorker(w *workerProcess) {
	q.started++
	cmd := exec.CommandContext(q.Context(), "worker", append([]string{"-id", fmt.Sprint(q.started)}, q.addrs[:]...)...)
	cmd.Stdout, cmd.Stderr = q.journal, &clitest.Buffer{}
	must(q, cmd.Start())
	q.Cleanup(func() { _ = cmd.Wait() }) // the end of the context kills it
	*w = workerProcess{Cmd: cmd, id: q.started}
}

// phase sends a range of jobs within a time, and causes each fault at least once. It returns when
// the group has finished the jobs.
func (q *queueGroup) phase(from, to int, length time.Duration, faults ...func()) {
	ctx, cancel := context.WithCancel(q.Context())
	var producer sync.WaitGroup
	defer producer.Wait()
	defer cancel()
	producer.Go(func() { q.produce(ctx, from, to, length) }) // ends with the last job or ctx
	for end, more := time.Now().Add(length), true; more; more = time.Now().Before(end) {
		for _, i := range rand.Perm(len(faults)) {
			<-time.After(rand.N(min(length/4, 8*time.Second/time.Duration(len(faults)))))
			faults[i]()
		}
	}
	producer.Wait()
	q.drain()
}

func (q *queueGroup) produce(ctx context.Context, from, to int, length time.Duration) {
	p, err := mq.NewProducer(q.endpoint, mq.ProducerConfig{Topic: "t"})
	if err != nil {
		q.Error(err)
		return
	}
	began := time.Now()
	for i := from; i < to && ctx.Err() == nil; i++ {
		if i%20 == 0 {
			<-time.After(length/time.Duration(to-from)*time.Duration(i-from) - time.Since(began))
		}
		j, r := &q.history.jobs[i], &mq.Record{}
		r.Value, _ = binary.Append(nil, binary.BigEndian, randomPlan(i))
		if rand.N(10) > 0 {
			j.key = 1 + rand.N(1+rand.N(2_000)) // low keys are frequent
			r.Key = fmt.Append(nil, j.key)
		}
		if rand.N(20) == 0 {
			r.DeliverAt = time.Now().Add(rand.N(min(length, 5*time.Second)))
			j.due = instant(r.DeliverAt.UnixNano())
		}
		j.sent = instantNow()
		p.SendAsync(ctx, r, func(_ *mq.Record, err error) {
			if j.stored = instantNow(); err != nil && ctx.Err() == nil {
				q.Errorf("job %d: %v", i, err)
			}
		})
	}
	if err := errors.Join(p.Flush(ctx), p.Close()); err != nil {
		q.Error(err)
	}
}

func (q *queueGroup) note(kind string, id uint32) {
	q.counts[kind]++
	q.events = append(q.events, fmt.Sprint(instantNow(), " ", kind, " ", id))
}

// killBroker does not wait for the broker to catch up, so the next kill may cost the majority.
func (q *queueGroup) killBroker() {
	i := rand.N(len(q.brokers))
	q.note("broker killed", uint32(i+1))
	q.kill(i)
	if b := q.brokers[i]; b.cmd.ProcessState.Exited() {
		q.Errorf("broker %d ended before its kill: %s", i+1, b.said)
	}
	<-time.After(rand.N(2 * time.Second))
	q.start(i)
}

func (q *queueGroup) killWorker() {
	w, from := &q.workers[rand.N(len(q.workers))], instantNow()
	q.note("worker killed", w.id)
	q.endWorker(w, syscall.SIGKILL)
	q.history.interruptions = append(q.history.interruptions, interruption{worker: w.id, from: from, to: instantNow()})
	q.startWorker(w)
}

func (q *queueGroup) endWorker(w *workerProcess, s syscall.Signal) {
	_ = w.Process.Signal(s)
	if err := w.Wait(); w.ProcessState.Exited() && (err != nil || s == syscall.SIGKILL) {
		q.Errorf("worker %d ended with %v: %s", w.id, w.ProcessState, w.Stderr)
	}
}

func (q *queueGroup) pauseWorker() {
	w, from := &q.workers[rand.N(len(q.workers))], instantNow()
	if from < w.resumes {
		return
	}
	q.note("worker paused", w.id)
	process, length := w.Process, workerLock+rand.N(workerLock/2)
	must(q, process.Signal(syscall.SIGSTOP))
	time.AfterFunc(length, func() { _ = process.Signal(syscall.SIGCONT) }) // fails if it was killed
	w.resumes = instantNow().add(length)
	q.history.interruptions = append(q.history.interruptions, interruption{worker: w.id, from: from, to: w.resumes})
}

// drain waits until the group has no unfinished records. It fails after a minute without progress.
func (q *queueGroup) drain() {
	c, err := mq.NewConsumer(q.endpoint, workerConfig())
	must(q, err)
	defer func() { _ = c.Close() }()
	began, least := time.Now(), int64(len(q.history.jobs))
	for deadline := began.Add(time.Minute); least > 0; <-time.After(100 * time.Millisecond) {
		ctx, cancel := context.WithDeadline(q.Context(), deadline)
		lags, err := c.Lag(ctx)
		cancel()
		if time.Now().After(deadline) {
			q.Errorf("%d jobs stay unfinished (%v):\n%s", least, err, q.run("group", "describe", "g"))
			return
		}
		var sum int64
		for _, lag := range lags {
			sum += lag
		}
		if err == nil && len(lags) == queuePartitions && sum < least {
			least, deadline = sum, time.Now().Add(time.Minute)
		}
	}
	q.Logf("the group finished %v after the last job and fault", time.Since(began).Round(time.Millisecond))
}

// verify stops the workers and checks the history. It only logs the tolerated faults.
func (q *queueGroup) verify(tolerated ...queueFault) {
	for i := range q.workers {
		q.endWorker(&q.workers[i], syscall.SIGINT)
	}
	h, attempts := &q.history, q.readJournal()
	letters, expired := q.readDeadLetters()
	h.check()
	q.Logf("%d jobs, %d attempts, %d dead letters (%d after an expired lock); %v", len(h.jobs), attempts, letters, expired, q.counts)
	q.Logf("%d attempts repeated after a lost lock (%d began after their repetition), %d counts without a handler", h.repeated, len(h.late), h.lostCounts)
	for _, kind := range tolerated {
		q.Logf("%d times: %s", len(h.faults[kind]), kind)
		delete(h.faults, kind)
	}
	for kind, found := range h.faults {
		q.Errorf("%d times: %s: %s", len(found), kind, strings.Join(found[:min(len(found), 5)], " "))
	}
}

func (q *queueGroup) readJournal() (attempts int) {
	for r := bufio.NewReader(io.NewSectionReader(q.journal, 0, 1<<40)); ; {
		var a attempt
		if err := binary.Read(r, binary.BigEndian, &a); errors.Is(err, io.EOF) {
			return attempts
		} else if err != nil {
			q.Fatal(err)
		}
		if q.history.add(a); a.Ended == 0 {
			attempts++
		}
	}
}

func (q *queueGroup) readDeadLetters() (letters, expired int64) {
	const topic = "t.g.dead"
	ctx, cancel := context.WithTimeout(q.Context(), time.Minute)
	defer cancel()
	ends, err := mq.NewAdmin(q.endpoint).ListOffsets(ctx, topic, mq.StartLatest)
	must(q, err)
	for _, end := range ends {
		letters += end.Offset
	}
	c, err := mq.NewConsumer(q.endpoint, mq.ConsumerConfig{Topics: []string{topic}})
	must(q, err)
	defer func() { _ = c.Close() }()
	for range letters {
		rs, err := c.Poll(ctx, 1)
		must(q, err)
		headers := make(map[string]string)
		for _, h := range rs[0].Headers {
			headers[h.Key] = string(h.Value)
		}
		attempts, err := strconv.ParseInt(headers[mq.HeaderDeadLetterAttempts], 10, 32)
		must(q, err)
		letter := deadLetter{int32(attempts), headers[mq.HeaderDeadLetterError] != errJob.Error()}
		if letter.expired {
			expired++
		}
		j := &q.history.jobs[binary.BigEndian.Uint32(rs[0].Value)]
		j.letters = append(j.letters, letter)
	}
	return letters, expired
}

func (q *queueGroup) logFailure() {
	if !q.Failed() {
		return
	}
	tail := func(log any) string {
		text := fmt.Sprint(log)
		return text[max(0, len(text)-2_000):]
	}
	q.Log(strings.Join(q.events, "\n"))
	for i, b := range q.brokers {
		q.Logf("broker %d: %s", i+1, tail(b.said))
	}
	for _, w := range q.workers {
		q.Logf("worker %d: %s", w.id, tail(w.Stderr))
	}
}
