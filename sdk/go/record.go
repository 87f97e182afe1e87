// The records that a plugin gets, and the messages that it writes.

package millstream

import (
	"slices"
	"time"
	"unicode/utf8"

	"millstream/internal/codec"
	"millstream/internal/guest"
	"millstream/internal/task"
)

const tombstone = "the value is null (a tombstone): handle it, or add `read: table` to the stage, which passes deletes on"

// Transform returns the outputs of one record. Without any, the record is dropped.
type Transform = func(r *Record) ([]Message, error)

// Header is a header of a record. A nil value is Kafka's null.
type Header struct {
	Key   string
	Value []byte
}

// Message is a record to be written.
type Message struct {
	// Key and Value are nil for Kafka's null. A nil value is a tombstone.
	Key, Value []byte
	Headers    []Header
	// Time is by default that of the input record, or the present in sources and sinks.
	Time time.Time
	// To is one of the topics of `to:`, by default the first.
	To string
	// ToPartition is by default chosen from the key.
	ToPartition *uint32
}

// Header returns the value of the last header with this key, or nil.
func (m *Message) Header(key string) []byte {
	for _, header := range slices.Backward(m.Headers) {
		if header.Key == key {
			return header.Value
		}
	}
	return nil
}

// SetHeader replaces the headers with this key by one. Copies of the message keep theirs.
func (m *Message) SetHeader(key string, value []byte) {
	others := slices.DeleteFunc(slices.Clone(m.Headers), func(header Header) bool { return header.Key == key })
	m.Headers = append(others, Header{key, value})
}

// Text returns the value, which must be UTF-8.
func (m *Message) Text() (string, error) {
	if m.Value == nil {
		return "", guest.Errorf(tombstone)
	}
	if !utf8.Valid(m.Value) {
		return "", guest.Errorf("the value is not UTF-8")
	}
	return string(m.Value), nil
}

// JSON reads the value into a pointer, like json.Unmarshal. A number in an `any` becomes a json.Number, so none is
// rounded. The target is a copy: write its changes with [Record.WithJSON].
func (m *Message) JSON(target any) (err error) {
	if m.Value == nil {
		return guest.Errorf(tombstone)
	}
	if object, ok := target.(*Object); ok {
		err = object.read(m.Value)
	} else {
		err = codec.Decode(m.Value, target)
	}
	if err != nil {
		return guest.Errorf("the value is not the expected JSON: %w", err)
	}
	return nil
}

// Object returns the value as a JSON object, which shares memory with it.
func (m *Message) Object() (*Object, error) {
	object := &Object{}
	if err := m.JSON(object); err != nil {
		return &Object{&content{err: err}}, err
	}
	return object, nil
}

// SetJSON sets the value to the JSON of an [Object], or of anything that json.Marshal takes.
func (m *Message) SetJSON(value any) (err error) {
	var text []byte
	switch value := value.(type) {
	case *Object:
		text, err = value.MarshalJSON()
	case []byte:
		return guest.Errorf("JSON would write a []byte in base64: use WithValue, or set Value")
	case Message, *Message, []Message, Record, *Record:
		return guest.Errorf("a %T is not a value: return it, or use Keep", value)
	default:
		text, err = codec.Encode(value)
	}
	if err != nil {
		return guest.Errorf("the output can't be written as JSON: %w", err)
	}
	m.Value = text
	return nil
}

// Record is a record that was read, or a due timer. The plugin may change it. Its bytes share memory with its whole
// batch, so clone those that you keep for long.
type Record struct {
	Message
	// Task belongs to the SDK.
	Task task.Task
}

// Topic returns the topic from which the record was read. For a timer, it is "timer:event" or "timer:wall".
func (r *Record) Topic() string { return r.Task.Topic }

// Partition returns the partition from which the record was read.
func (r *Record) Partition() uint32 { return r.Task.Partition }

// Offset returns the record's offset in its partition.
func (r *Record) Offset() int64 { return r.Task.Offset }

// Keep returns the record, with any changes, as the result of a [Transform].
func (r *Record) Keep() ([]Message, error) { return []Message{r.Message}, nil }

// WithValue returns the record with another value as the result of a [Transform].
func (r *Record) WithValue(value []byte) ([]Message, error) {
	output := r.Message
	output.Value = value
	r.Task.NoteReplacement(value)
	return []Message{output}, nil
}

// WithJSON is [Record.WithValue] for a value that [Message.SetJSON] takes.
func (r *Record) WithJSON(value any) ([]Message, error) {
	var output Message
	if err := output.SetJSON(value); err != nil {
		return nil, err
	}
	return r.WithValue(output.Value)
}

// Attempt is 1 at first. In a sink, it is one more after each failure that counts towards `attempts` of its queue.
func (r *Record) Attempt() int { return max(int(r.Task.Attempt), 1) }

// AwaitSameKey waits until the earlier records with this key are processed. Call it before a request that must not
// overtake theirs, and return its error.
func (r *Record) AwaitSameKey() error { return r.Task.Await(task.AfterSameKey) }
