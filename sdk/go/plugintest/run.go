// Runs sources and sinks.

package plugintest

import (
	"millstream"
	"millstream/contract"
	"millstream/contract/consumer"
	"millstream/contract/positions"
	"millstream/contract/producer"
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
	s.run()
	return s.Result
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
