// Runs transforms, with their state and timers.

package plugintest

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"millstream"
	"millstream/contract/statetimers"
	"millstream/contract/stores"
	"millstream/contract/transformbatch"
)

// A plugin can set a due timer again and again.
const timerRoundsMax = 100

// partition is the part of the host that a failed batch rolls back.
type partition struct {
	values map[place]stored
	timers map[timer]bool
}

type place struct{ store, key string }

type stored struct {
	stores.Value
	expires time.Time
}

type timer struct {
	clock statetimers.Clock
	at    int64
	key   string
}

// Transform passes one batch to the plugin. Then the event time moves to the latest record, and due timers fire.
func (h *Host) Transform(records ...millstream.Message) (result Result) {
	result.Rejected = map[int]string{}
	for _, rejected := range h.call("input", records, &result) {
		result.Rejected[int(rejected.Index)] = rejected.Reason
	}
	if result.Err == nil {
		h.nextOffset += int64(len(records))
		for _, record := range records {
			h.reach(timestamp(record))
		}
		h.fire(statetimers.ClockWall, "timer:wall", h.now().UnixMilli(), &result)
	}
	if h.eventTime != nil {
		h.fire(statetimers.ClockEvent, "timer:event", *h.eventTime, &result)
	}
	return result
}

// AdvanceEventTime moves the event time, which fires timers and closes windows.
func (h *Host) AdvanceEventTime(to time.Time) Result {
	h.reach(to.UnixMilli())
	return h.Transform()
}

// AdvanceClock moves the host's clock, which fires timers and ends lifetimes. It does not change [time.Now].
func (h *Host) AdvanceClock(by time.Duration) Result {
	h.skipped += by
	maps.DeleteFunc(h.values, func(_ place, value stored) bool { return !value.expires.IsZero() && !value.expires.After(h.now()) })
	return h.Transform()
}

// State returns the entries of a store.
func (h *Host) State(store string) map[string]string {
	entries := map[string]string{}
	for at, value := range h.values {
		if at.store == store {
			entries[at.key] = string(value.Bytes)
		}
	}
	return entries
}

// Put sets a row of a table, or a value of a store.
func (h *Host) Put(store, key, value string) {
	h.values[place{store, key}] = stored{Value: stores.Value{Bytes: []byte(value), Format: h.formats[store]}}
}

func (h *Host) now() time.Time { return time.Now().Add(h.skipped) }

func (h *Host) reach(at int64) {
	if h.eventTime == nil || *h.eventTime < at {
		h.eventTime = &at
	}
}

// call runs a batch. Its timers, if it has some, are gone when it has succeeded.
func (h *Host) call(topic string, records []millstream.Message, result *Result, due ...timer) []transformbatch.RejectedRecord {
	before := partition{maps.Clone(h.values), maps.Clone(h.timers)}
	for _, fired := range due {
		delete(h.timers, fired)
	}
	info := transformbatch.BatchInfo{Topic: topic, BaseOffset: h.nextOffset, RecordCount: uint32(len(records))}
	output, err := transformbatch.Exports.Transform(info, encodeRecords(records))
	if result.Err = err; err != nil {
		h.partition = before
		return nil
	}
	result.Outputs = append(result.Outputs, decodeOutputs(output.Outputs, records)...)
	return output.Rejected
}

func (h *Host) fire(clock statetimers.Clock, topic string, now int64, result *Result) {
	for range timerRoundsMax {
		due := slices.DeleteFunc(slices.Collect(maps.Keys(h.timers)), func(t timer) bool { return t.clock != clock || t.at > now })
		if len(due) == 0 || result.Err != nil {
			return
		}
		slices.SortFunc(due, func(a, b timer) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.key, b.key)) })
		var records []millstream.Message
		for _, t := range due {
			records = append(records, millstream.Message{Key: []byte(t.key), Time: time.UnixMilli(t.at).UTC()})
		}
		for _, rejected := range h.call(topic, records, result, due...) {
			result.Rejected[-1-len(result.Rejected)] = rejected.Reason
		}
	}
}

func (h *Host) fakeState() {
	if h.values == nil {
		h.partition = partition{map[place]stored{}, map[timer]bool{}}
	}
	h.formats = map[string]uint32{}
	stores.Fake.Open = h.open
	stores.Fake.Get = h.get
	stores.Fake.Scan = h.scan
	stores.Fake.Write = h.write
	statetimers.Fake.EventTime = func() (*int64, error) { return h.eventTime, nil }
	statetimers.Fake.Set = func(timers []statetimers.Timer) error {
		for _, t := range timers {
			h.timers[timer{t.Clock, t.At, string(t.Key)}] = true
		}
		return nil
	}
	statetimers.Fake.Cancel = func(timers []statetimers.Timer) error {
		for _, t := range timers {
			delete(h.timers, timer{t.Clock, t.At, string(t.Key)})
		}
		return nil
	}
}

func (h *Host) open(store string, format uint32, older []uint32) error {
	h.formats[store] = format
	for at, value := range h.values {
		if at.store == store && value.Format != format && !slices.Contains(older, value.Format) {
			return millstream.Stop("the store %q has format %d, which this version does not read", store, value.Format)
		}
	}
	return nil
}

func (h *Host) get(store string, keys [][]byte) ([]*stores.Value, error) {
	values := make([]*stores.Value, len(keys))
	for index, key := range keys {
		if value, found := h.values[place{store, string(key)}]; found {
			values[index] = &value.Value
		}
	}
	return values, nil
}

func (h *Host) scan(store string, start, end []byte, atMost uint32) (entries []stores.Entry, err error) {
	for _, key := range slices.Sorted(maps.Keys(h.State(store))) {
		if key >= string(start) && (end == nil || key < string(end)) && len(entries) < int(atMost) {
			entries = append(entries, stores.Entry{Key: []byte(key), Value: h.values[place{store, key}].Value})
		}
	}
	return entries, nil
}

func (h *Host) write(store string, changes []stores.Change) error {
	for _, change := range changes {
		value := stored{Value: stores.Value{Bytes: change.Value, Format: h.formats[store]}}
		if change.LifetimeMs != nil {
			value.expires = h.now().Add(time.Duration(*change.LifetimeMs) * time.Millisecond)
		}
		if at := (place{store, string(change.Key)}); change.Value == nil {
			delete(h.values, at)
		} else {
			h.values[at] = value
		}
	}
	return nil
}
