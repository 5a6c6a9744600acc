package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"
)

// queueHistory has all that the clients of a queue group have seen.
type queueHistory struct {
	jobs          []queueJob     // in the order of sending
	interruptions []interruption // by start

	// Results of check:
	faults               map[queueFault][]string
	repeated, lostCounts int
	late                 []*queueJob // a handler began after the next delivery

	starts map[[2]uint32][]instant // of attempts, sorted, by worker and partition
}

type queueJob struct {
	key               int // 0: none
	sent, stored, due instant
	attempts          []attempt
	letters           []deadLetter
}

type deadLetter struct {
	attempts int32
	expired  bool // the reason is not the error of the handler
}

// interruption is a kill of a worker, or a pause that is longer than its locks.
type interruption struct {
	worker     uint32
	from, to   instant
	lostCounts int
}

type queueFault string

const (
	faultUnhandled  queueFault = "never handled"
	faultCount      queueFault = "Deliveries repeats or is out of range"
	faultEarly      queueFault = "delivered before its time"
	faultDuplicate  queueFault = "redelivered before the lock could expire"
	faultNoLetter   queueFault = "neither successful nor a dead letter"
	faultLetter     queueFault = "wrong or repeated dead letter"
	faultOrder      queueFault = "out of order in its key"
	faultDueOrder   queueFault = "not in the order of due times in its key"
	faultOverlap    queueFault = "began before the previous job of its key was finished"
	faultLate       queueFault = "handlers began after their locks had expired"
	faultLostLock   queueFault = "a running worker lost a lock or an acknowledgement"
	faultLostCounts queueFault = "a delivery without a handler counts, and no kill or pause explains it"
)

const (
	maxLate   = 3
	endOfTime = instant(math.MaxInt64)
	rounding  = 2 * time.Millisecond // brokers keep times in milliseconds
)

func (j *queueJob) String() string {
	return fmt.Sprintf("\n\tkey %d, sent %v, stored %v, due %v, attempts %+v, dead letters %+v", j.key, j.sent, j.stored, j.due, j.attempts, j.letters)
}

// add adds an entry of the journal.
func (h *queueHistory) add(a attempt) {
	j := &h.jobs[a.Job]
	if a.Ended == 0 {
		j.attempts = append(j.attempts, a)
		return
	}
	j.attempts[slices.IndexFunc(j.attempts, func(b attempt) bool { return b.Worker == a.Worker && b.Began == a.Began })] = a
}

func (h *queueHistory) fault(kind queueFault, jobs ...*queueJob) {
	h.faults[kind] = append(h.faults[kind], fmt.Sprint(jobs))
}

// check needs a history in which the group has finished all jobs.
func (h *queueHistory) check() {
	h.faults, h.starts = make(map[queueFault][]string), make(map[[2]uint32][]instant)
	for _, j := range h.jobs {
		slices.SortStableFunc(j.attempts, func(a, b attempt) int { return cmp.Compare(a.Deliveries, b.Deliveries) })
		for _, a := range j.attempts {
			h.starts[a.source()] = append(h.starts[a.source()], a.Began)
		}
	}
	for _, starts := range h.starts {
		slices.Sort(starts)
	}
	var lost []lostCount
	keys := make(map[int][]keyTurn)
	for i := range h.jobs {
		j := &h.jobs[i]
		if len(j.attempts) == 0 {
			h.fault(faultUnhandled, j)
			continue
		}
		lost = append(lost, h.checkAttempts(j)...)
		lost = append(lost, h.checkEnd(j)...)
		if j.key != 0 {
			keys[j.key] = append(keys[j.key], turnOf(j, i))
		}
	}
	h.checkLostCounts(lost)
	// A pause can fall between the last check of a lock and the first instruction of its handler.
	if len(h.late) > maxLate {
		h.fault(faultLate, h.late[:maxLate]...)
	}
	for _, turns := range keys {
		h.checkKey(turns)
	}
}

func (a attempt) source() [2]uint32 { return [2]uint32{a.Worker, uint32(a.Partition)} }

func (a attempt) wantsRetry() bool { return a.Outcome == failed || a.Outcome == postponed }

// lostCount is a delivery between two times for which no handler began.
type lostCount struct {
	job      *queueJob
	from, to instant
}

func (h *queueHistory) checkAttempts(j *queueJob) (lost []lostCount) {
	var previous attempt
	locked := max(j.sent, j.due) // the previous delivery was not before this time
	for i, a := range j.attempts {
		if a.Deliveries <= previous.Deliveries || a.Deliveries > workerAttempts {
			h.fault(faultCount, j)
		}
		if a.Began.add(rounding) < j.due {
			h.fault(faultEarly, j)
		}
		delay := workerBackoff * 4 / 5
		if previous.Outcome == postponed {
			delay = workerRetryAfter
		}
		switch {
		case i == 0:
		case previous.wantsRetry() && a.Began.add(rounding) >= previous.Ended.add(delay):
			locked = min(previous.Ended, locked.add(workerLock))
		case a.Began.add(rounding) >= locked.add(workerLock):
			h.checkLostLock(j, previous, a.Began)
			if h.repeated++; a.Began < previous.Began {
				h.late = append(h.late, j)
			}
		case previous.wantsRetry():
			h.fault(faultEarly, j)
		default:
			h.fault(faultDuplicate, j)
		}
		for range a.Deliveries - previous.Deliveries - 1 {
			lost = append(lost, lostCount{j, locked, a.Began})
		}
		previous = a
	}
	return lost
}

// checkEnd compares the last attempt with the dead letters.
func (h *queueHistory) checkEnd(j *queueJob) (lost []lostCount) {
	last := j.attempts[len(j.attempts)-1]
	if len(j.letters) == 0 {
		if last.Outcome != succeeded {
			h.fault(faultNoLetter, j)
		}
		return nil
	}
	letter, retry := j.letters[0], last.wantsRetry() && last.Deliveries < workerAttempts
	switch {
	case len(j.letters) > 1, letter.expired && letter.attempts != workerAttempts:
		h.fault(faultLetter, j)
	case letter.expired:
		if !retry {
			h.checkLostLock(j, last, endOfTime)
		}
		for range letter.attempts - last.Deliveries {
			lost = append(lost, lostCount{j, j.sent, endOfTime})
		}
	case letter.attempts != last.Deliveries, retry, last.Outcome == succeeded, last.Outcome == unfinished:
		h.fault(faultLetter, j)
	}
	return lost
}

// checkLostLock requires an interruption for an attempt whose outcome had no effect. The
// interruption must begin before the redelivery, and while the worker had the lock.
//
// Handlers don't see when a lock begins and ends. But a worker acknowledges records in the requests
// that acquire further records, so few other handlers of the partition begin in the meantime.
func (h *queueHistory) checkLostLock(j *queueJob, a attempt, redelivered instant) {
	near := func(from, to instant) bool {
		first, _ := slices.BinarySearch(h.starts[a.source()], from)
		last, _ := slices.BinarySearch(h.starts[a.source()], to)
		return last-first <= workerConcurrency
	}
	if !slices.ContainsFunc(h.interruptions, func(in interruption) bool {
		return in.worker == a.Worker && in.from < redelivered && near(in.to, a.Began) && near(cmp.Or(a.Ended, endOfTime), in.from)
	}) {
		h.fault(faultLostLock, j)
	}
}

// checkLostCounts assigns each lost count to an interruption, which may cost one for each handler.
func (h *queueHistory) checkLostCounts(lost []lostCount) {
	h.lostCounts = len(lost)
	slices.SortFunc(lost, func(a, b lostCount) int { return cmp.Compare(a.to, b.to) })
	for _, l := range lost {
		// A broker may execute a request after the death of the worker.
		i := slices.IndexFunc(h.interruptions, func(in interruption) bool {
			return in.lostCounts < workerConcurrency && in.from < l.to && l.from < in.to.add(time.Second)
		})
		if i < 0 {
			h.fault(faultLostCounts, l.job)
			continue
		}
		h.interruptions[i].lostCounts++
	}
}

// keyTurn is the time in which a job had its key.
type keyTurn struct {
	*queueJob
	number   int
	from, to instant
}

// turnOf ignores handlers that continued without a lock. checkLostLock limits those.
func turnOf(j *queueJob, number int) keyTurn {
	t := keyTurn{j, number, endOfTime, j.attempts[len(j.attempts)-1].Ended}
	for _, a := range j.attempts {
		t.from = min(t.from, a.Began)
	}
	if len(j.letters) > 0 && j.letters[0].expired {
		t.to = t.from
	}
	return t
}

// checkKey checks the order of the jobs of a key. A job becomes due at its DeliverAt, or at some
// time between sent and stored if that is later.
func (h *queueHistory) checkKey(turns []keyTurn) {
	slices.SortFunc(turns, func(a, b keyTurn) int { return cmp.Compare(a.from, b.from) })
	var previous, undelayed keyTurn
	latest := turns[0] // by due time
	for _, t := range turns {
		if t.from < previous.to {
			h.fault(faultOverlap, previous.queueJob, t.queueJob)
		}
		if t.due == 0 && t.number < undelayed.number {
			h.fault(faultOrder, undelayed.queueJob, t.queueJob)
		} else if max(t.stored, t.due).add(rounding) < max(latest.sent, latest.due) {
			h.fault(faultDueOrder, latest.queueJob, t.queueJob)
		}
		if max(t.sent, t.due) > max(latest.sent, latest.due) {
			latest = t
		}
		if previous = t; t.due == 0 {
			undelayed = t
		}
	}
}

func TestQueueHistory_FindsFaults(t *testing.T) {
	t.Parallel()
	const ms = instant(time.Millisecond)
	try := func(worker uint32, deliveries int32, began instant, o outcome) attempt {
		return attempt{Worker: worker, Deliveries: deliveries, Outcome: o, Began: began * ms, Ended: (began + 5) * ms}
	}
	job := func(attempts ...attempt) queueJob { return queueJob{attempts: attempts} }
	keyed := func(due instant, attempts ...attempt) queueJob {
		return queueJob{key: 1, due: due * ms, attempts: attempts}
	}
	dead := func(j queueJob, letters ...deadLetter) queueJob { j.letters = letters; return j }
	failing := func(worker uint32, last outcome) queueJob {
		return job(try(1, 1, 100, failed), try(1, 2, 200, failed), try(1, 3, 300, failed), try(worker, 4, 400, last))
	}
	type jobs = []queueJob
	const killed = 9 // at 1000 ms
	for name, c := range map[string]struct {
		jobs jobs
		want queueFault
	}{
		"retries":                  {jobs{failing(1, succeeded), dead(failing(1, failed), deadLetter{4, false})}, ""},
		"duplicate after kill":     {jobs{job(try(killed, 1, 900, succeeded), try(1, 2, 5000, succeeded))}, ""},
		"kill in last attempt":     {jobs{dead(failing(killed, succeeded), deadLetter{4, true})}, ""},
		"counts lost in kill":      {slices.Repeat(jobs{job(try(1, 2, 5000, succeeded))}, workerConcurrency), ""},
		"delayed job is overtaken": {jobs{keyed(500, try(1, 1, 500, succeeded)), keyed(0, try(1, 1, 10, succeeded))}, ""},

		"lost job":               {jobs{job()}, faultUnhandled},
		"same count":             {jobs{job(try(1, 1, 10, failed), try(1, 1, 100, succeeded))}, faultCount},
		"too many attempts":      {jobs{job(append(failing(1, failed).attempts, try(1, 5, 500, succeeded))...)}, faultCount},
		"before DeliverAt":       {jobs{keyed(500, try(1, 1, 490, succeeded))}, faultEarly},
		"before RetryAfter":      {jobs{job(try(1, 1, 10, postponed), try(1, 2, 100, succeeded))}, faultEarly},
		"duplicate within lock":  {jobs{job(try(killed, 1, 900, succeeded), try(1, 2, 1100, succeeded))}, faultDuplicate},
		"duplicate without kill": {jobs{job(try(1, 1, 900, succeeded), try(1, 2, 5000, succeeded))}, faultLostLock},
		"duplicate of old job": {append(
			slices.Repeat(jobs{job(try(killed, 1, 500, succeeded))}, workerConcurrency+1),
			job(try(killed, 1, 10, succeeded), try(1, 2, 5000, succeeded)),
		), faultLostLock},
		"late handlers":          {slices.Repeat(jobs{job(try(killed, 1, 6000, succeeded), try(1, 2, 5000, succeeded))}, maxLate+1), faultLate},
		"expiry without kill":    {jobs{dead(failing(1, succeeded), deadLetter{4, true})}, faultLostLock},
		"count lost before kill": {jobs{job(try(1, 2, 500, succeeded))}, faultLostCounts},
		"too many counts lost":   {slices.Repeat(jobs{job(try(1, 2, 5000, succeeded))}, workerConcurrency+1), faultLostCounts},
		"no dead letter":         {jobs{failing(1, failed)}, faultNoLetter},
		"two dead letters":       {jobs{dead(failing(1, failed), deadLetter{4, false}, deadLetter{4, false})}, faultLetter},
		"dead letter of success": {jobs{dead(failing(1, succeeded), deadLetter{4, false})}, faultLetter},
		"dead letter too soon":   {jobs{dead(job(try(1, 1, 10, failed)), deadLetter{1, false})}, faultLetter},
		"swapped":                {jobs{keyed(0, try(1, 1, 20, succeeded)), keyed(0, try(1, 1, 10, succeeded))}, faultOrder},
		"swapped due times":      {jobs{keyed(200, try(1, 1, 300, succeeded)), keyed(100, try(1, 1, 400, succeeded))}, faultDueOrder},
		"retry is overtaken":     {jobs{keyed(0, try(1, 1, 10, failed), try(1, 2, 100, succeeded)), keyed(0, try(1, 1, 50, succeeded))}, faultOverlap},
	} {
		h := queueHistory{jobs: c.jobs, interruptions: []interruption{{worker: killed, from: 1000 * ms, to: 1001 * ms}}}
		h.check()
		if got := strings.Trim(fmt.Sprint(slices.Sorted(maps.Keys(h.faults))), "[]"); got != string(c.want) {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}
