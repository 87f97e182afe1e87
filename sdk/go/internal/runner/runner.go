// Package runner has the export and the calls that sources and sinks share.
package runner

import (
	"time"

	"millstream"
	"millstream/contract"
	"millstream/contract/producer"
	"millstream/contract/run"
	"millstream/contract/timers"
	"millstream/internal/guest"
	"millstream/internal/packed"
	"millstream/internal/task"
)

func init() {
	run.Exports.Init = guest.Init
	run.Exports.Run = func() error {
		// A panic outside of a record stays a crash, after which the host restarts the plugin or rolls it back.
		err := guest.Instance.Handler.(func() error)()
		if outcome := task.LastCall.Swap(nil); outcome != nil {
			err = task.Blame(err, *outcome)
		}
		switch guest.Effect(err) {
		case contract.Stopping:
			return nil
		case contract.Retry:
			return guest.As(contract.Retry, err)
		}
		return guest.As(contract.Stop, err)
	}
}

// Send queues all messages, or none.
func Send(messages []millstream.Message) error {
	bytes, err := packed.Messages(messages)
	if len(bytes) == 0 {
		return err
	}
	return producer.SendPacked(bytes)
}

// Sleep waits, unless the plugin is told to stop.
func Sleep(duration time.Duration) error {
	return timers.Sleep(uint64(max(duration.Milliseconds(), 0)))
}
