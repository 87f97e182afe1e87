// Package transform makes the plugin a transform, for stages, ingests and views.
package transform

import (
	"cmp"
	"encoding/binary"
	"strings"

	"millstream"
	"millstream/contract"
	"millstream/contract/consumer"
	"millstream/contract/transformbatch"
	"millstream/internal/guest"
	"millstream/internal/packed"
	"millstream/internal/task"
)

// Each sets the function that gets each record. Call it in main.
//
// While a record waits for an HTTP response, the next ones begin. Outputs keep the order of their records.
func Each(function millstream.Transform) { guest.SetHandler(function) }

func init() {
	transformbatch.Exports.Init = guest.Init
	transformbatch.Exports.Transform = transform
}

func transform(info transformbatch.BatchInfo, records []byte) (result transformbatch.BatchOutput, err error) {
	function := guest.Instance.Handler.(millstream.Transform)
	if strings.HasPrefix(info.Topic, "timer:") {
		function = fireTimer
	}
	result.Outputs = make([]byte, 0, len(records)+len(records)/8)
	lastIndex := -1
	batch := task.Batch{
		Abandoned: make(chan struct{}),
		Next: packed.Tasks(consumer.Batch{
			Topic: info.Topic, Partition: info.Partition, BaseOffset: info.BaseOffset, BaseTimestamp: info.BaseTimestamp,
			AppendTime: info.AppendTime, RecordCount: info.RecordCount, Records: records,
		}),
		Process: func(t *task.Task) error {
			outputs, err := packed.Apply(function, t)
			if err == nil {
				t.Outputs, err = packed.Outputs(outputs, t.Time)
			}
			return err
		},
		Retire: func(t *task.Task) {
			if t.Err != nil {
				result.Rejected = append(result.Rejected, transformbatch.RejectedRecord{Index: uint32(t.Index), Reason: t.Err.Error()})
			} else if t.Outputs != nil {
				// The first output gets its true index delta.
				head := binary.AppendVarint(append(result.Outputs, t.Outputs[0]), int64(t.Index-lastIndex))
				result.Outputs = append(head, t.Outputs[2:]...)
				lastIndex = t.Index
				t.Outputs = nil
			}
		},
	}
	err = batch.Run()
	for _, end := range guest.Instance.BatchEnds {
		err = cmp.Or(err, end(err == nil))
	}
	if guest.Effect(err) == contract.Stop {
		return result, guest.As(contract.Stop, err)
	}
	return result, guest.As(contract.Retry, err)
}

// fireTimer passes a due timer to all windows and functions for timers.
func fireTimer(r *millstream.Record) (all []millstream.Message, err error) {
	timer := r.Message
	for _, handler := range guest.Instance.TimerHandlers {
		r.Message = timer
		outputs, err := handler.(millstream.Transform)(r)
		if err != nil {
			return nil, err
		}
		all = append(all, outputs...)
	}
	return all, nil
}
