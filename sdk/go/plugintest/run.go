// Runs sources and sinks.

package plugintest

import (
	"errors"
	"time"

	"millstream"
	"millstream/contract"
	"millstream/contract/consumer"
	"millstream/contract/positions"
	"millstream/contract/producer"
	"millstream/contract/queue"
	"millstream/contract/run"
	"millstream/contract/shutdown"
	"millstream/contract/timers"
)

// Sleeping takes no time, so a source that finds nothing is stopped after this many sleeps.
const sleepsMax = 1000

// A session is one run of a source or sink.
type session struct {
	Result
	queued     []millstream.Message
	sleeps     int
	isStopping func() bool
}

// Produce runs a source, and tells it to stop when it has written this many records. Sleeping takes no time.
func (h *Host) Produce(count int) Result {
	s := &session{}
	hasPositions := false
	s.isStopping = func() bool { return len(s.Outputs) >= count || !hasPositions && len(s.Outputs)+len(s.queued) >= count }
	positions.Fake.Load = func() ([]byte, error) {
		hasPositions = true
		return []byte(h.Position), nil
	}
	positions.Fake.Save = func(position []byte) error {
		h.Position = string(position)
		return s.flush()
	}
	if s.run(); s.Err == nil && (!hasPositions || s.stopping() == nil) {
		s.Err = s.flush()
	}
	return s.Result
}

// Consume runs a sink on records that begin at [Host].Committed. After them comes an empty poll, and then the stop.
func (h *Host) Consume(records ...millstream.Message) Result {
	first := h.Committed
	polled := first
	emptyPolls := 0
	s := &session{Result: Result{Rejected: map[int]string{}}, isStopping: func() bool { return emptyPolls > 1 }}
	consumer.Fake.PollBatch = func(recordsMax, _ uint32) ([]consumer.Batch, error) {
		count := min(recordsMax, uint32(len(records)))
		if count == 0 {
			emptyPolls++
			return nil, s.stopping()
		}
		batch := consumer.Batch{Topic: "input", BaseOffset: polled, RecordCount: count, Records: encodeRecords(records[:count])}
		records = records[count:]
		polled += int64(count)
		return []consumer.Batch{batch}, nil
	}
	consumer.Fake.CommitOffsets = func(offsets []consumer.PartitionOffset) error {
		for _, committed := range offsets {
			h.Committed = committed.Offset
		}
		return s.flush()
	}
	consumer.Fake.Commit = func() error { return consumer.CommitOffsets([]consumer.PartitionOffset{{Offset: polled}}) }
	consumer.Fake.Reject = func(_ consumer.TopicPartition, offset int64, reason string) error {
		s.Rejected[int(offset-first)] = reason
		return nil
	}
	s.fakeQueue()
	s.run()
	return s.Result
}

// fakeQueue offers one record at a time, whose ticket is its offset. A retry ends the run with its error.
func (s *session) fakeQueue() {
	// It has a value while no record is open.
	ended := make(chan error, 1)
	ended <- nil
	queue.Fake.Take = func(recordsMax, timeoutMs uint32) (taken queue.Taken, err error) {
		if recordsMax == 0 {
			return taken, nil
		}
		select {
		case err = <-ended:
		case <-time.After(time.Millisecond):
			return taken, nil
		}
		var polled []consumer.Batch
		if err == nil {
			polled, err = consumer.PollBatch(1, timeoutMs)
		}
		if len(polled) == 0 {
			ended <- nil
			return taken, err
		}
		one := polled[0]
		taken.Batches = []queue.Batch{{
			Topic: one.Topic, BaseOffset: one.BaseOffset, RecordCount: 1, Records: one.Records,
			FirstTicket: uint32(one.BaseOffset), Attempt: 1,
		}}
		return taken, nil
	}
	queue.Fake.Begin = func(uint32, *string) bool { return true }
	queue.Fake.Done = func(_ uint32, outputs []byte) {
		s.queued = append(s.queued, decodeOutputs(outputs, nil)...)
		ended <- consumer.Commit()
	}
	queue.Fake.Retry = func(_ uint32, _ *uint64, reason string) {
		ended <- &contract.Error{Kind: contract.Unavailable, Message: reason}
	}
	queue.Fake.Reject = func(ticket uint32, reason string) {
		ended <- errors.Join(consumer.Reject(consumer.TopicPartition{}, int64(ticket), reason), consumer.Commit())
	}
}

func (s *session) run() {
	shutdown.Fake.FinishOnStop = func(uint32) {}
	timers.Fake.Stopping = func() bool { return s.stopping() != nil }
	timers.Fake.Sleep = func(uint64) error {
		s.sleeps++
		return s.stopping()
	}
	producer.Fake.Flush = s.flush
	producer.Fake.SendPacked = func(messages []byte) error {
		if err := s.stopping(); err != nil {
			return err
		}
		s.sleeps = 0
		s.queued = append(s.queued, decodeOutputs(messages, nil)...)
		return nil
	}
	s.Err = run.Exports.Run()
}

func (s *session) stopping() error {
	if s.isStopping() || s.sleeps > sleepsMax {
		return contract.Stopping
	}
	return nil
}

func (s *session) flush() error {
	s.Outputs = append(s.Outputs, s.queued...)
	s.queued = nil
	return nil
}
