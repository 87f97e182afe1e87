// Timers, and the event time.

package state

import (
	"sync"
	"time"

	"millstream"
	"millstream/contract"
	"millstream/contract/statetimers"
	"millstream/internal/guest"
	"millstream/internal/task"
)

// Clock is the clock that a timer waits for.
type Clock statetimers.Clock

const (
	// Event is the stage's event time.
	Event Clock = statetimers.ClockEvent
	// Wall is the clock of the node.
	Wall Clock = statetimers.ClockWall
)

var topics = [...]string{Event: "timer:event", Wall: "timer:wall"}

// Timers are the timers of one clock. They survive a restart.
type Timers struct {
	clock Clock
	lock  sync.Mutex
	// The timers that the batch sets (true) or cancels.
	changes map[timer]bool
	// The event time does not change during a batch.
	eventTime *time.Time
}

type timer struct {
	key string
	at  int64
}

// OpenTimers sets the function that gets each due timer of a clock, as a record with its key and time. Call it in main.
//
// A partition has one timer for each clock, key and time. So the function also gets the timers of windows.
func OpenTimers(clock Clock, due millstream.Transform) *Timers {
	guest.RequireMain("open timers")
	t := &Timers{clock: clock, changes: map[timer]bool{}}
	guest.Instance.BatchEnds = append(guest.Instance.BatchEnds, t.endBatch)
	guest.Instance.TimerHandlers = append(guest.Instance.TimerHandlers, func(r *millstream.Record) ([]millstream.Message, error) {
		if r.Topic() != topics[clock] {
			return nil, nil
		}
		return due(r)
	})
	return t
}

// Set sets a timer. If its time has passed, it is due at once.
func (t *Timers) Set(r *millstream.Record, key []byte, at time.Time) error {
	if at.UnixMilli() < 0 {
		return guest.Errorf("a timer can't be set to %v, which is before 1970", at)
	}
	return t.change(r, key, at, true)
}

// Cancel removes the timer with this key and time, if there is one.
func (t *Timers) Cancel(r *millstream.Record, key []byte, at time.Time) error {
	if at.UnixMilli() < 0 {
		return nil
	}
	return t.change(r, key, at, false)
}

// EventTime returns the stage's event time, or the zero time until it is known. Records can be far ahead of it.
func (t *Timers) EventTime() (time.Time, error) {
	t.lock.Lock()
	defer t.lock.Unlock()
	if t.eventTime == nil {
		ms, err := statetimers.EventTime()
		if err != nil {
			return time.Time{}, guest.As(contract.Stop, err)
		}
		t.eventTime = &time.Time{}
		if ms != nil {
			*t.eventTime = time.UnixMilli(*ms).UTC()
		}
	}
	return *t.eventTime, nil
}

func (t *Timers) change(r *millstream.Record, key []byte, at time.Time, isSet bool) error {
	if key == nil {
		return guest.NullKey()
	}
	if err := r.Task.Await(task.AfterAll); err != nil {
		return err
	}
	changed := timer{string(key), at.UnixMilli()}
	r.Task.AtEnd(func(succeeded bool) {
		if succeeded {
			t.changes[changed] = isSet
		}
	})
	return nil
}

func (t *Timers) endBatch(succeeded bool) (err error) {
	lists := map[bool][]statetimers.Timer{}
	for changed, isSet := range t.changes {
		lists[isSet] = append(lists[isSet], statetimers.Timer{Clock: statetimers.Clock(t.clock), At: changed.at, Key: []byte(changed.key)})
	}
	clear(t.changes)
	t.eventTime = nil
	if succeeded && len(lists[false]) > 0 {
		err = statetimers.Cancel(lists[false])
	}
	if succeeded && len(lists[true]) > 0 && err == nil {
		err = statetimers.Set(lists[true])
	}
	return guest.As(contract.Stop, err)
}
