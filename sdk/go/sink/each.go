// Sinks that are a function of one record. The host decides which records run.

package sink

import (
	"cmp"
	"errors"
	"sync"

	"millstream"
	"millstream/contract"
	"millstream/contract/consumer"
	"millstream/contract/queue"
	"millstream/internal/abi"
	"millstream/internal/guest"
	"millstream/internal/packed"
	"millstream/internal/runner"
	"millstream/internal/task"
)

const (
	// The host offers at most its concurrency.
	takenMax = 4096
	// The host's wait blocks all goroutines, and a record may wait for one of their timers.
	busyWaitMs = 2
	idleWaitMs = 1000
)

// Each sets a function that gets each record. Its result acknowledges, retries or rejects only that record.
//
// While a record waits for an HTTP response or reads from a socket, records with other keys begin.
func Each(function func(r *millstream.Record) error) {
	serve(func(t *task.Task) error { return function(t.Record.(*millstream.Record)) })
}

// Forward is [Each] for a sink with `to:`. The outputs are written with the commit of their records.
func Forward(function millstream.Transform) {
	// This sends nothing. It links the producer, without whose import the host would not demand `to:`.
	_ = runner.Send(nil)
	serve(func(t *task.Task) error {
		outputs, err := packed.Apply(function, t)
		if err == nil {
			t.Outputs, err = packed.Messages(outputs)
		}
		return err
	})
}

// A worker runs the records that the host offers.
type worker struct {
	process func(*task.Task) error

	lock sync.Mutex
	open int
	// True until all records of the last offer have begun. Only a record that waits for a response lets the next one begin.
	isStarting bool
	failure    error
}

func serve(process func(*task.Task) error) {
	Run(func() error {
		// A test answers its calls by itself.
		if abi.IsWasm {
			task.IsPumped = true
		}
		w := &worker{process: process}
		for {
			task.AwaitIdle()
			recordsMax, timeoutMs, err := w.wish()
			if err != nil {
				return err
			}
			taken, err := queue.Take(recordsMax, timeoutMs)
			if err != nil {
				return err
			}
			for range taken.Answers {
				task.Receive(failedCall)
			}
			if len(taken.Batches) > 0 {
				w.start(taken.Batches)
			}
		}
	})
}

// wish returns the arguments for the next wait, or the error that ends the run.
func (w *worker) wish() (recordsMax, timeoutMs uint32, err error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	// Bytes for a socket don't end the host's wait, and more are likely to follow.
	if !task.HasRead.Swap(false) {
		timeoutMs = busyWaitMs
	}
	switch {
	case w.isStarting:
		return 0, timeoutMs, w.failure
	case w.open > 0:
		return takenMax, timeoutMs, w.failure
	}
	return takenMax, idleWaitMs, w.failure
}

func (w *worker) start(offers []queue.Batch) {
	var tasks []*task.Task
	for _, offer := range offers {
		next := packed.Tasks(consumer.Batch{
			Topic: offer.Topic, Partition: offer.Partition, BaseOffset: offer.BaseOffset, BaseTimestamp: offer.BaseTimestamp,
			RecordCount: offer.RecordCount, Records: offer.Records,
		})
		for ticket := range offer.RecordCount {
			t := next()
			t.Ticket = offer.FirstTicket + ticket
			t.Attempt = offer.Attempt
			tasks = append(tasks, t)
		}
	}
	batch := &task.Batch{Process: w.attempt, Ended: w.settle, Retire: func(*task.Task) {}, Next: func() *task.Task {
		w.lock.Lock()
		defer w.lock.Unlock()
		for len(tasks) > 0 && w.failure == nil {
			t := tasks[0]
			if tasks = tasks[1:]; queue.Begin(t.Ticket, nil) {
				w.open++
				return t
			}
		}
		w.isStarting = false
		return nil
	}}
	w.lock.Lock()
	defer w.lock.Unlock()
	w.isStarting = true
	// The errors of the batch are those of its records.
	go func() { _ = batch.Run() }()
}

func (w *worker) attempt(t *task.Task) error {
	before := task.LastOutage.Load()
	err := guest.Guard(func() error { return w.process(t) })
	if last := task.LastOutage.Load(); err != nil && last != before {
		// Nothing says which of the records have used the connection that has failed.
		t.NoteFailedCall(*last)
	}
	t.IsUnexplained = err != nil && !errors.As(err, new(contract.Kind))
	var later *task.Later
	if errors.As(err, &later) {
		t.AfterMs = &later.AfterMs
	}
	return cmp.Or(err, t.Rejection)
}

func (w *worker) settle(t *task.Task) {
	w.lock.Lock()
	defer w.lock.Unlock()
	w.open--
	outage := task.Outage.Load()
	switch {
	case t.Err == nil:
		queue.Done(t.Ticket, t.Outputs)
	case guest.Effect(t.Err) == contract.Retry:
		queue.Retry(t.Ticket, t.AfterMs, t.Err.Error())
	case guest.Effect(t.Err) == guest.Rejected && t.IsUnexplained && outage != nil:
		// After an older failure, the record is bad, or the plugin has kept the broken connection. A new instance tells which.
		w.failure = cmp.Or(w.failure, task.Blame(errors.New(t.Err.Error()), *outage))
	case guest.Effect(t.Err) == guest.Rejected:
		queue.Reject(t.Ticket, t.Err.Error())
	case w.failure == nil:
		w.failure = t.Err
	}
}

// failedCall adds the response to the error of the call that was answered last, if that is why it has failed.
func failedCall(err error) error {
	if response := queue.FailedResponse(); response != nil {
		return &task.CallError{Err: err, StatusCode: int(response.Status), Body: response.Body}
	}
	return err
}
