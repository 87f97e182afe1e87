// Package packed reads and writes the encoding of transform-batch.wit. Kafka's varints are those of encoding/binary.
package packed

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"time"
	"unicode/utf8"

	"millstream"
	"millstream/contract/consumer"
	"millstream/internal/task"
)

// The flags of an output.
const (
	HasBody = 1 << iota
	HasTopic
	HasPartition
	HasTimestamp
)

// The number of records that are decoded together. Stores read ahead for them.
const groupRecords = 64

// Reader is the rest of an encoding that the host has checked.
type Reader []byte

// Byte reads one byte.
func (r *Reader) Byte() byte {
	first := (*r)[0]
	*r = (*r)[1:]
	return first
}

// Varint reads a varint or a varlong.
func (r *Reader) Varint() int64 {
	number, size := binary.Varint(*r)
	*r = (*r)[size:]
	return number
}

// Bytes reads a length and as many bytes. Appending to them leaves the following bytes alone.
func (r *Reader) Bytes() []byte {
	length := r.Varint()
	if length < 0 {
		return nil
	}
	bytes := (*r)[:length:length]
	*r = (*r)[length:]
	return bytes
}

// Body reads a key, a value and headers.
func (r *Reader) Body(m *millstream.Message) {
	m.Key = r.Bytes()
	m.Value = r.Bytes()
	for range r.Varint() {
		m.Headers = append(m.Headers, millstream.Header{Key: string(r.Bytes()), Value: r.Bytes()})
	}
}

// Tasks returns a function that returns the task of each record in turn, and then nil.
func Tasks(batches ...consumer.Batch) func() *task.Task {
	var next *task.Task
	return func() *task.Task {
		for next == nil {
			if len(batches) == 0 {
				return nil
			}
			if next = decodeGroup(&batches[0]); next == nil {
				batches = batches[1:]
			}
		}
		current := next
		next = current.Next
		return current
	}
}

// decodeGroup takes some records from the front of a batch, and returns the first task.
func decodeGroup(batch *consumer.Batch) (first *task.Task) {
	records := make([]millstream.Record, min(batch.RecordCount, groupRecords))
	batch.RecordCount -= uint32(len(records))
	link := &first
	for index := range records {
		fields := Reader((*Reader)(&batch.Records).Bytes()[1:])
		r := &records[index]
		t := &r.Task
		t.Time = batch.BaseTimestamp + fields.Varint()
		if batch.AppendTime != nil {
			t.Time = *batch.AppendTime
		}
		t.Offset = batch.BaseOffset + fields.Varint()
		fields.Body(&r.Message)
		r.Time = time.UnixMilli(t.Time).UTC()
		t.Topic = batch.Topic
		t.Partition = batch.Partition
		// The plugin may overwrite the key, by which later records find this one.
		t.Key = bytes.Clone(r.Key)
		t.Value = r.Value
		t.Record = r
		*link = t
		link = &t.Next
	}
	return first
}

// Apply calls a function for the record of a task, and checks that its outputs lose no change.
func Apply(function millstream.Transform, t *task.Task) ([]millstream.Message, error) {
	outputs, err := function(t.Record.(*millstream.Record))
	if err != nil {
		return nil, err
	}
	values := make([][]byte, 0, 2)
	for index := range outputs {
		values = append(values, outputs[index].Value)
	}
	return outputs, t.LostChange(values)
}

// Outputs packs the outputs of one record. Each has the index delta 0, in its second byte.
func Outputs(messages []millstream.Message, inputTime int64) ([]byte, error) {
	return pack(messages, true, inputTime)
}

// Messages packs messages for producer.SendPacked.
func Messages(messages []millstream.Message) ([]byte, error) {
	const noTimestamp = -1
	return pack(messages, false, noTimestamp)
}

func pack(messages []millstream.Message, hasIndex bool, defaultTime int64) (out []byte, err error) {
	for index := range messages {
		m := &messages[index]
		size := bodySize(m)
		if out == nil {
			out = make([]byte, 0, size+len(m.To)+24)
		}
		flags := len(out)
		out = append(out, HasBody)
		if hasIndex {
			out = append(out, 0)
		}
		if m.To != "" {
			if !utf8.ValidString(m.To) {
				return nil, fmt.Errorf("an output's topic %q is not UTF-8", m.To)
			}
			out[flags] |= HasTopic
			out = AppendBytes(out, []byte(m.To))
		}
		if m.ToPartition != nil {
			if *m.ToPartition > math.MaxInt32 {
				return nil, fmt.Errorf("an output's partition %d does not exist", *m.ToPartition)
			}
			out[flags] |= HasPartition
			out = binary.AppendVarint(out, int64(*m.ToPartition))
		}
		if ms := m.Time.UnixMilli(); ms != defaultTime && !m.Time.IsZero() {
			if ms < 0 {
				return nil, fmt.Errorf("an output's time %v is before 1970", m.Time)
			}
			out[flags] |= HasTimestamp
			out = binary.AppendVarint(out, ms)
		}
		for _, header := range m.Headers {
			if !utf8.ValidString(header.Key) {
				return nil, fmt.Errorf("the key %q of an output's header is not UTF-8", header.Key)
			}
		}
		out = AppendBody(binary.AppendVarint(out, int64(size)), m)
	}
	return out, nil
}

// AppendBody appends a key, a value and headers.
func AppendBody(out []byte, m *millstream.Message) []byte {
	out = AppendBytes(AppendBytes(out, m.Key), m.Value)
	out = binary.AppendVarint(out, int64(len(m.Headers)))
	for _, header := range m.Headers {
		out = AppendBytes(AppendBytes(out, []byte(header.Key)), header.Value)
	}
	return out
}

// AppendBytes appends a length and the bytes.
func AppendBytes(out, bytes []byte) []byte {
	if bytes == nil {
		return binary.AppendVarint(out, -1)
	}
	return append(binary.AppendVarint(out, int64(len(bytes))), bytes...)
}

func bodySize(m *millstream.Message) int {
	size := withLength(len(m.Key)) + withLength(len(m.Value)) + varintSize(len(m.Headers))
	for _, header := range m.Headers {
		size += withLength(len(header.Key)) + withLength(len(header.Value))
	}
	return size
}

func withLength(length int) int { return varintSize(length) + length }

func varintSize(number int) int { return bits.Len(uint(number))/7 + 1 }
