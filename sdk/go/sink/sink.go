// Package sink makes the plugin a sink, which consumes records as a member of a group.
//
// The main function calls one of [Each], [Forward], [Batches] and [Run]. The package contract/consumer can also seek,
// pause, and commit single offsets.
package sink

import (
	"errors"
	"math"
	"time"

	"millstream"
	"millstream/contract"
	"millstream/contract/consumer"
	"millstream/internal/guest"
	"millstream/internal/packed"
	"millstream/internal/runner"
	"millstream/internal/task"
)

const pollTimeout = time.Second

// Run sets a function that polls and commits by itself. It passes on the errors of this package, one of which says that
// the plugin was told to stop.
func Run(function func() error) { guest.SetHandler(function) }

// Batches sets a function that gets the records of each poll. They are committed when it returns nil.
func Batches(recordsMax int, function func(records []*millstream.Record) error) {
	if recordsMax < 1 {
		panic("a poll needs room for 1 record or more")
	}
	repeat(func() error {
		records, err := Poll(recordsMax, pollTimeout)
		if len(records) == 0 {
			return err
		}
		if err := function(records); err != nil {
			return err
		}
		return Commit()
	})
}

func repeat(poll func() error) {
	Run(func() (err error) {
		for err == nil {
			err = poll()
		}
		return err
	})
}

// Poll returns the next records. It returns none after the timeout, and before a rebalance: commit then.
func Poll(recordsMax int, timeout time.Duration) (records []*millstream.Record, err error) {
	batches, err := consumer.PollBatch(clamped(int64(recordsMax)), clamped(timeout.Milliseconds()))
	next := packed.Tasks(batches...)
	for t := next(); t != nil; t = next() {
		records = append(records, t.Record.(*millstream.Record))
	}
	return records, err
}

func clamped(number int64) uint32 { return uint32(min(max(number, 0), math.MaxUint32)) }

// Commit writes the sent messages, and commits all polled records. It is not an error if another member owns their
// partitions by now: that member gets the records again.
func Commit() error { return unlessRebalanced(consumer.Commit()) }

// Reject passes a record that is not committed to the sink's `on_error`.
func Reject(r *millstream.Record, reason error) error {
	// The host has not polled the record of [Each] or [Forward], and takes only its result.
	if r.Task.Attempt > 0 {
		r.Task.Rejection = guest.As(guest.Rejected, reason)
		return nil
	}
	return unlessRebalanced(consumer.Reject(partitionOf(r), r.Offset(), reason.Error()))
}

// Send queues all messages, or none. They are written with the next commit at the latest.
func Send(messages ...millstream.Message) error {
	if task.Current() != nil {
		panic("sink.Send would write the outputs of rejected records, too: return them to sink.Forward")
	}
	return runner.Send(messages)
}

// Sleep waits. Unlike [time.Sleep], it ends with an error when the plugin is told to stop.
func Sleep(duration time.Duration) error { return runner.Sleep(duration) }

func partitionOf(r *millstream.Record) consumer.TopicPartition {
	return consumer.TopicPartition{Topic: r.Topic(), Partition: r.Partition()}
}

func unlessRebalanced(err error) error {
	if errors.Is(err, contract.NotOwned) {
		return nil
	}
	return err
}
