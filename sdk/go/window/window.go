// Package window keeps one value for each key and span of event time.
//
// A new version of a plugin may have another span or grace. The old windows then continue until the last one with a
// record ends, and a new grace applies to all open windows.
package window

import (
	"slices"
	"strconv"
	"time"

	"millstream"
	"millstream/internal/guest"
	"millstream/internal/task"
	"millstream/state"
)

const (
	// The Rust SDK stores windows differently, in the formats 0 and 1. So the host refuses to mix the two.
	format = 300
	// The key of an entry is KEY ..END, or that of a session. An entry has several windows only after a change of size.
	separator = " .."
	// Sums of times up to this one don't overflow.
	timeMax = 1 << 61
)

// Window is a window with its value.
type Window[T any] struct {
	// Start is the first time that belongs to it, in milliseconds since the Unix epoch.
	Start int64 `json:"start"`
	// End is the first time that no longer belongs to it.
	End   int64 `json:"end"`
	Value T     `json:"value"`
}

// Options describe windows.
type Options[T any] struct {
	Span Span
	// Grace is the event time for which a window waits for records after its end.
	Grace time.Duration
	// DropLate only counts late records. By default they are rejected, too.
	DropLate bool
	// Join makes one value of those of two sessions, when a record falls between them.
	Join func(earlier, later T) T
}

// Windows are the open windows of each key.
type Windows[T any] struct {
	options       Options[T]
	entries       *state.Store[[]Window[T]]
	settingsStore *state.Store[[]byte]
	// The end of each key's last closed session.
	closedEnds *state.Store[int64]
	timers     *state.Timers
	// Each record reads the settings, so the last ones are kept decoded.
	lastText     []byte
	lastSettings settings
	reviewedIn   *task.Batch
}

// Open opens windows in the stores NAME, NAME.settings and NAME.closed. Call it in main.
//
// The function returns the outputs of each window that closes. Its record has the window's key.
func Open[T any](name string, options Options[T], closed func(r *millstream.Record, w Window[T]) ([]millstream.Message, error)) *Windows[T] {
	switch err := options.Span.span.check(); {
	case err != nil:
		panic(guest.Refusal{Err: err})
	case options.Grace < 0:
		panic("the grace of windows can't be negative")
	case options.Span.span.Kind == sessions && options.Join == nil:
		panic("sessions need the option Join")
	case closed == nil:
		panic("windows need a function for their close, even if it returns no outputs")
	}
	w := &Windows[T]{
		options:       options,
		entries:       state.Open[[]Window[T]](name, state.Format(format)),
		settingsStore: state.Open[[]byte](name+".settings", state.Format(format)),
		closedEnds:    state.Open[int64](name+".closed", state.Format(format)),
	}
	w.timers = state.OpenTimers(state.Event, func(r *millstream.Record) (all []millstream.Message, err error) {
		timer := r.Message
		windows, err := w.takeClosed(r)
		if err != nil {
			return nil, err
		}
		for _, window := range windows {
			r.Message = timer
			outputs, err := closed(r, window)
			if err != nil {
				return nil, err
			}
			all = append(all, outputs...)
		}
		return all, nil
	})
	return w
}

// Update changes the windows of a key that the record's time belongs to, and returns them. A new window has the zero
// value.
//
// If one of them is closed, the record is counted in the metric late_records. If all are, that is also an error.
func (w *Windows[T]) Update(r *millstream.Record, key []byte, change func(T) T) (changed []Window[T], err error) {
	return w.UpdatePartial(r, key, nil, change)
}

// UpdatePartial is [Windows.Update] with the result of [millstream.Record.Partial]. All records of a late partial are
// counted. It is rejected if they belong to sessions or to different windows, so that the host passes them one by one.
func (w *Windows[T]) UpdatePartial(r *millstream.Record, key []byte, partial *millstream.Partial, change func(T) T) (changed []Window[T], err error) {
	at := r.Time.UnixMilli()
	if at < 0 || at > timeMax {
		return nil, guest.Errorf("it has no timestamp, so it belongs to no window")
	}
	if key == nil {
		return nil, guest.NullKey()
	}
	v, err := w.begin(r, key)
	if err != nil {
		return nil, err
	}
	records := 1
	if partial != nil {
		if !v.haveSameWindows(partial.Earliest, at) {
			return nil, millstream.Reject("the records of the partial belong to different windows")
		}
		records = partial.Count
	}
	wanted := v.fixedWindows(at)
	for _, window := range wanted {
		if v.isOpen(window.end, v.now) {
			updated, err := v.updateFixed(window, change)
			if err != nil {
				return nil, err
			}
			changed = append(changed, updated)
		}
	}
	if reach, isSession := v.sessionReach(at); isSession {
		wanted = append(wanted, reach)
		updated, err := v.updateSession(reach, change)
		if err != nil {
			return nil, err
		}
		changed = append(changed, updated...)
	}
	if len(changed) < len(wanted) {
		millstream.Count("late_records", records)
	}
	if len(changed) == 0 && !w.options.DropLate {
		return nil, millstream.Reject("late: its windows are closed, because other records are %d ms ahead", v.now-at)
	}
	before := v.LatestEnd
	for _, window := range changed {
		v.LatestEnd = max(v.LatestEnd, window.End)
	}
	if v.LatestEnd != before {
		err = v.save()
	}
	return changed, err
}

func (v *visit[T]) updateFixed(b bounds, change func(T) T) (updated Window[T], err error) {
	if string(v.key) == string(v.r.Task.Key) {
		v.entries.Prefetch(v.r, func(key []byte, at time.Time) []byte {
			if at.UnixMilli() < b.start || at.UnixMilli() >= b.end {
				return nil
			}
			return fixedKey(key, b.end)
		})
	}
	entryKey := fixedKey(v.key, b.end)
	windows, found, err := v.entries.Get(v.r, entryKey)
	if err == nil && !found {
		err = v.timers.Set(v.r, v.key, v.closes(b.end))
	}
	if err != nil {
		return updated, err
	}
	updated = Window[T]{Start: b.start, End: b.end}
	if index := slices.IndexFunc(windows, func(w Window[T]) bool { return w.Start == b.start }); index >= 0 {
		updated = windows[index]
		windows = slices.Delete(windows, index, index+1)
	}
	updated.Value = change(updated.Value)
	return updated, v.entries.Put(v.r, entryKey, append(windows, updated))
}

// takeClosed deletes and returns the windows that a timer closes.
func (w *Windows[T]) takeClosed(timer *millstream.Record) (closed []Window[T], err error) {
	v, err := w.begin(timer, append([]byte{}, timer.Key...))
	if err == nil && v.hasSessions() {
		closed, err = v.closeSessions(timer.Time)
	}
	if err != nil {
		return nil, err
	}
	keyOf := func(key []byte, at time.Time) []byte { return fixedKey(key, at.UnixMilli()-v.GraceMs) }
	w.entries.Prefetch(timer, keyOf)
	entryKey := keyOf(v.key, timer.Time)
	windows, found, err := w.entries.Get(timer, entryKey)
	if found {
		err = w.entries.Delete(timer, entryKey)
	}
	return append(closed, windows...), err
}

func fixedKey(key []byte, end int64) []byte {
	entryKey := append(make([]byte, 0, len(key)+24), key...)
	return strconv.AppendInt(append(entryKey, separator...), end, 10)
}
