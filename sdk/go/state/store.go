// Package state has the stores, tables and timers of a transform on a stage.
//
// State belongs to the partition of a record, and is committed together with its outputs. A record that uses a store or
// a timer first waits for the earlier records, so results are those of one record after the other. To keep HTTP requests
// concurrent, send them before that, or use [OwnKeyOnly].
package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"millstream"
	"millstream/contract/stores"
	"millstream/internal/codec"
	"millstream/internal/guest"
	"millstream/internal/task"
)

// Table has values by key that can only be read. They are JSON, unless T is []byte.
type Table[T any] struct {
	options
	cache *cache
	// The dropped fields that the log has named.
	reported sync.Map
}

// Store is a [Table] that the plugin writes.
//
// A value that has a field which T lacks, and lacks a field of T, stops the stage: that may be a rename. A field that was
// only removed is dropped with a warning. If you change T, see [Format].
type Store[T any] struct{ Table[T] }

// Option is an argument of [Open].
type Option func(*options)

type options struct {
	turn   task.Turn
	format uint32
	// Each has the type func([]byte) (T, error).
	older map[uint32]any
}

// Format sets the number of the format in which values are written. It is 0 at first. Count up when T can no longer read
// the stored values, and add [Older].
func Format(number uint32) Option { return func(o *options) { o.format = number } }

// Older converts the values of an older format when they are read.
func Older[Old, T any](number uint32, convert func(Old) T) Option {
	return func(o *options) {
		o.older[number] = func(stored []byte) (value T, err error) {
			old, err := decode[Old](stored)
			if err != nil {
				return value, err
			}
			return convert(old), nil
		}
	}
}

// OwnKeyOnly lets each record use only the key with which it arrived. It then waits only for records with that key.
func OwnKeyOnly() Option { return func(o *options) { o.turn = task.AfterSameKey } }

// Open opens a store. Call it in main.
func Open[T any](name string, with ...Option) *Store[T] {
	s := &Store[T]{Table[T]{options: options{turn: task.AfterAll, older: map[uint32]any{}}, cache: newCache(name)}}
	for _, option := range with {
		option(&s.options)
	}
	for number, convert := range s.older {
		if _, ok := convert.(func([]byte) (T, error)); !ok {
			panic(fmt.Sprintf("the function for format %d must return %T", number, *new(T)))
		}
	}
	if err := stores.Open(name, s.format, slices.Sorted(maps.Keys(s.older))); err != nil {
		panic(guest.Refusal{Err: err})
	}
	return s
}

// OpenTable opens one of the stage's `tables:`. Call it in main. Reading a table waits for no other record.
func OpenTable[T any](name string) *Table[T] {
	table := &Open[T](name).Table
	table.turn = task.AnyTime
	return table
}

// Get returns the value of a key. A nil key is an error.
func (t *Table[T]) Get(r *millstream.Record, key []byte) (value T, found bool, err error) {
	if err := t.enter(r, key); err != nil {
		return value, false, err
	}
	if bytes.Equal(key, r.Task.Key) {
		t.cache.readAhead(&r.Task, func(next *task.Task) []byte { return next.Key })
	}
	stored, err := t.cache.get(key)
	if stored.Bytes == nil {
		return value, false, err
	}
	value, err = t.convert(key, stored)
	return value, err == nil, err
}

// Prefetch reads the values for this record and the next ones in one call to the host. The function gets the key and the
// time of each, and returns its key in the store, or nil. Get does this by itself for a record's own key.
func (t *Table[T]) Prefetch(r *millstream.Record, keyOf func(key []byte, at time.Time) []byte) {
	t.cache.readAhead(&r.Task, func(next *task.Task) []byte { return keyOf(next.Key, time.UnixMilli(next.Time)) })
}

// Scan visits the keys with a prefix in their order, until visit returns false.
func (t *Table[T]) Scan(r *millstream.Record, prefix []byte, visit func(key []byte, value T) bool) error {
	var end []byte
	for last := len(prefix) - 1; last >= 0 && end == nil; last-- {
		if prefix[last] < 0xff {
			end = append(bytes.Clone(prefix[:last]), prefix[last]+1)
		}
	}
	return t.Range(r, prefix, end, visit)
}

// Range is [Table.Scan] for the keys from start on and before end. A nil end is no limit. The function may change the
// store, but may not see the keys that it adds.
func (t *Table[T]) Range(r *millstream.Record, start, end []byte, visit func(key []byte, value T) bool) error {
	if t.turn == task.AfterSameKey {
		return guest.Errorf("the store %q has OwnKeyOnly, so it can't be scanned", t.cache.name)
	}
	if err := r.Task.Await(t.turn); err != nil {
		return err
	}
	for size := uint32(4); ; size = min(size*4, 256) {
		keys, next, err := t.cache.page(start, end, size)
		for _, key := range keys {
			value, found, err := t.Get(r, key)
			if err != nil || found && !visit(key, value) {
				return err
			}
		}
		if next == nil {
			return err
		}
		start = next
	}
}

// Put sets the value of a key.
func (s *Store[T]) Put(r *millstream.Record, key []byte, value T) error {
	return s.put(r, key, value, nil)
}

// PutFor sets a value that is deleted after this time.
func (s *Store[T]) PutFor(r *millstream.Record, key []byte, value T, lifetime time.Duration) error {
	ms := uint64(max(lifetime.Milliseconds(), 0))
	return s.put(r, key, value, &ms)
}

// Update sets a value from the one before, or from the zero value, and returns it.
func (s *Store[T]) Update(r *millstream.Record, key []byte, change func(T) T) (T, error) {
	value, _, err := s.Get(r, key)
	if err != nil {
		return value, err
	}
	value = change(value)
	return value, s.Put(r, key, value)
}

// Delete removes a key.
func (s *Store[T]) Delete(r *millstream.Record, key []byte) error {
	if err := s.enter(r, key); err != nil {
		return err
	}
	return s.cache.stage(&r.Task, key, version{})
}

func (s *Store[T]) put(r *millstream.Record, key []byte, value T, lifetimeMs *uint64) error {
	if err := s.enter(r, key); err != nil {
		return err
	}
	encoded, err := encode(value)
	if err != nil {
		return guest.Errorf("a value of the store %q can't be written as JSON: %w", s.cache.name, err)
	}
	return s.cache.stage(&r.Task, key, version{stores.Value{Bytes: encoded, Format: s.format}, lifetimeMs})
}

// enter checks a key, and waits for the record's turn.
func (t *Table[T]) enter(r *millstream.Record, key []byte) error {
	if key == nil {
		return guest.NullKey()
	}
	if t.turn == task.AfterSameKey && !bytes.Equal(key, r.Task.Key) {
		return guest.Errorf("the store %q has OwnKeyOnly, but %.100q is not the record's key", t.cache.name, key)
	}
	return r.Task.Await(t.turn)
}

func (t *Table[T]) convert(key []byte, stored stores.Value) (value T, err error) {
	if stored.Format == t.format {
		value, err = t.decodePresent(stored.Bytes)
	} else if convert, ok := t.older[stored.Format]; ok {
		value, err = convert.(func([]byte) (T, error))(stored.Bytes)
	} else {
		err = fmt.Errorf("it has format %d, which this version does not read", stored.Format)
	}
	if err != nil {
		return value, millstream.Stop("the value of %.100q in the store %q can't be read: %v", key, t.cache.name, err)
	}
	return value, nil
}

// decodePresent reads a value of the present format, and warns of the fields that T drops.
func (t *Table[T]) decodePresent(stored []byte) (T, error) {
	// A type may take any part of a table's rows.
	if _, isRaw := any((*T)(nil)).(*[]byte); isRaw || t.turn == task.AnyTime {
		return decode[T](stored)
	}
	value, dropped, err := codec.DecodeStored[T](stored)
	for _, field := range dropped {
		if _, isReported := t.reported.LoadOrStore(field, nil); !isReported {
			millstream.Warnf("store %q: the type lacks the stored field %q, so writes drop it", t.cache.name, field)
		}
	}
	return value, err
}

func encode[T any](value T) ([]byte, error) {
	if raw, ok := any(&value).(*[]byte); ok {
		return append([]byte{}, *raw...), nil
	}
	// Some types, such as big.Int, have their JSON only behind a pointer.
	return codec.Encode(&value)
}

func decode[T any](stored []byte) (value T, err error) {
	if raw, ok := any(&value).(*[]byte); ok {
		*raw = bytes.Clone(stored)
		return value, nil
	}
	err = codec.Decode(stored, &value)
	return value, err
}
