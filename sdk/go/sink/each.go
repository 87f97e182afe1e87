// Sinks that are a function of one record.

package sink

import (
	"cmp"

	"millstream"
	"millstream/contract"
	"millstream/contract/consumer"
	"millstream/contract/producer"
	"millstream/contract/timers"
	"millstream/internal/guest"
	"millstream/internal/packed"
	"millstream/internal/task"
)

const pollRecords = 1024

// Each sets a function that gets each record. The SDK polls and commits.
//
// While a record waits for an HTTP response, the next ones begin: see [millstream.Record.AwaitSameKey].
func Each(function func(r *millstream.Record) error) {
	process := func(t *task.Task) error { return function(t.Record.(*millstream.Record)) }
	repeat(func() error { return consume(process, nil) })
}

// Forward is [Each] for a sink with `to:`. The outputs are written in the order of their records, before the commit.
func Forward(function millstream.Transform) {
	process := func(t *task.Task) error {
		outputs, err := packed.Apply(function, t)
		if err == nil {
			t.Outputs, err = packed.Messages(outputs)
		}
		return err
	}
	repeat(func() error { return consume(process, producer.SendPacked) })
}

// consume processes one poll. It takes send as an argument, so that a sink without `to:` does not import the producer.
func consume(process func(*task.Task) error, send func([]byte) error) error {
	batches, err := consumer.PollBatch(pollRecords, uint32(pollTimeout.Milliseconds()))
	if len(batches) == 0 {
		return err
	}
	p := progress{send: send, done: map[consumer.TopicPartition]int64{}, isStuck: map[consumer.TopicPartition]bool{}}
	next := packed.Tasks(batches...)
	batch := task.Batch{Process: process, Retire: p.settle, Next: func() *task.Task {
		// The rest of the poll may take longer than the time to stop.
		if timers.Stopping() {
			p.failure = cmp.Or(p.failure, error(contract.Stopping))
		}
		if p.failure != nil {
			return nil
		}
		return next()
	}}
	failure := batch.Run()
	if failure = cmp.Or(failure, p.failure); failure == nil {
		return Commit()
	}
	// Also after a failure or a stop, the records before it are not repeated.
	var offsets []consumer.PartitionOffset
	for partition, offset := range p.done {
		offsets = append(offsets, consumer.PartitionOffset{Topic: partition.Topic, Partition: partition.Partition, Offset: offset})
	}
	if len(offsets) > 0 {
		if err := unlessRebalanced(consumer.CommitOffsets(offsets)); err != nil {
			millstream.Warnf("the last records will be repeated, because their commit failed: %v", err)
		}
	}
	return failure
}

// progress tracks the records of a poll that can be committed.
type progress struct {
	send func([]byte) error
	// The offset after the last record that is settled.
	done map[consumer.TopicPartition]int64
	// True if a record will be repeated, and so all after it.
	isStuck map[consumer.TopicPartition]bool
	failure error
}

// settle sends the outputs of a record, or rejects it.
func (p *progress) settle(t *task.Task) {
	r := t.Record.(*millstream.Record)
	if p.isStuck[partitionOf(r)] {
		return
	}
	err := t.Err
	if t.Outputs != nil {
		err = p.send(t.Outputs)
	}
	if err != nil && guest.Effect(err) == guest.Rejected {
		err = Reject(r, err)
	}
	if err != nil {
		p.isStuck[partitionOf(r)] = true
		p.failure = cmp.Or(p.failure, err)
		return
	}
	p.done[partitionOf(r)] = r.Offset() + 1
}
