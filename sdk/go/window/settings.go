// The settings with which the windows of a partition were made, and their changes. The rules are those of the Rust SDK.

package window

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"time"

	"millstream"
)

// The entries that one batch reviews.
const reviewedMax = 1000

var settingsKey = []byte("settings")

type settings struct {
	// The spans that the windows have had, in the order of their times.
	Eras    []era `json:"eras"`
	GraceMs int64 `json:"grace_ms"`
	// Windows that end at this time or before it were closed under another grace.
	ClosedUntil int64 `json:"closed_until"`
	// The latest end of a window that has had a record.
	LatestEnd int64 `json:"latest_end"`
	// After a change of the grace, the first entry that has no new timer yet.
	ReviewFrom []byte `json:"review_from"`
}

// An era has the windows that begin from its time on, and before the next era.
type era struct {
	From int64 `json:"from"`
	Span span  `json:"span"`
}

func (s *settings) closes(end int64) time.Time { return time.UnixMilli(end + s.GraceMs) }

func (s *settings) isOpen(end, now int64) bool { return end+s.GraceMs > now && end > s.ClosedUntil }

func (s *settings) hasSessions() bool {
	return slices.ContainsFunc(s.Eras, func(e era) bool { return e.Span.Kind == sessions })
}

// fixedWindows returns the windows that have this time, in their order. Sessions are left out.
func (s *settings) fixedWindows(at int64) (found []bounds) {
	until := int64(math.MaxInt64)
	for _, e := range slices.Backward(s.Eras) {
		for _, window := range e.Span.windows(at) {
			// The last window of an era ends where the next era begins, so that no record counts twice.
			if e.Span.Size == e.Span.Every {
				window.end = min(window.end, until)
			}
			if e.From <= window.start && window.start < until && at < window.end {
				found = append(found, window)
			}
		}
		until = e.From
	}
	slices.Reverse(found)
	return found
}

// haveSameWindows is true if two times belong to the same windows, and to no session.
func (s *settings) haveSameWindows(one, other int64) bool {
	for _, at := range []int64{one, other} {
		if _, isSession := s.sessionReach(at); isSession || at < 0 || at > timeMax {
			return false
		}
	}
	return slices.Equal(s.fixedWindows(one), s.fixedWindows(other))
}

// sessionReach returns the session of a single record with this time, if the time belongs to sessions.
func (s *settings) sessionReach(at int64) (reach bounds, isSession bool) {
	until := int64(math.MaxInt64)
	for _, e := range slices.Backward(s.Eras) {
		if e.From <= at {
			return bounds{at, min(at+e.Span.Size, until)}, e.Span.Kind == sessions
		}
		until = e.From
	}
	return reach, false
}

func (s *settings) change(to span, graceMs, now int64) {
	if graceMs != s.GraceMs {
		s.ClosedUntil = max(s.ClosedUntil, now-s.GraceMs)
		s.GraceMs = graceMs
		s.ReviewFrom = []byte{}
	}
	s.Eras = slices.Clone(s.Eras)
	// An era that has no window yet is replaced, unless its start is the end of a shortened window with records.
	if last := len(s.Eras) - 1; last > 0 {
		if from := s.Eras[last].From; from > s.LatestEnd || from == s.LatestEnd && s.Eras[last-1].Span.firstStart(from) == from {
			s.Eras = s.Eras[:last]
		}
	}
	if last := &s.Eras[len(s.Eras)-1]; last.Span == to || last.Span.Kind == sessions && to.Kind == sessions {
		last.Span = to
	} else {
		s.Eras = append(s.Eras, era{to.firstStart(s.LatestEnd), to})
	}
}

// A visit is the work on the windows of one key for one record.
type visit[T any] struct {
	*Windows[T]
	settings
	r   *millstream.Record
	key []byte
	// The event time. It is far before 1970 until it is known.
	now int64
}

// begin loads the settings of the record's partition, and brings them in line with the plugin's.
func (w *Windows[T]) begin(r *millstream.Record, key []byte) (v visit[T], err error) {
	now, err := w.timers.EventTime()
	if err != nil {
		return v, err
	}
	v = visit[T]{Windows: w, r: r, key: key, now: now.UnixMilli()}
	span := w.options.Span.span
	graceMs := w.options.Grace.Milliseconds()
	text, found, err := w.settingsStore.Get(r, settingsKey)
	if !found {
		v.settings = settings{Eras: []era{{math.MinInt64, span}}, GraceMs: graceMs}
		return v, err
	}
	if !bytes.Equal(text, w.lastText) {
		var stored settings
		if err := json.Unmarshal(text, &stored); err != nil {
			return v, millstream.Stop("the settings of the windows can't be read: %v", err)
		}
		w.lastText = text
		w.lastSettings = stored
	}
	v.settings = w.lastSettings
	if v.GraceMs != graceMs || v.Eras[len(v.Eras)-1].Span != span {
		v.change(span, graceMs, v.now)
		err = v.save()
	}
	if err == nil && v.ReviewFrom != nil && w.reviewedIn != r.Task.Batch {
		w.reviewedIn = r.Task.Batch
		err = v.review()
	}
	return v, err
}

// review sets the timers of the next entries. If more are left, a timer that is due at once causes another batch.
func (v *visit[T]) review() (timerErr error) {
	from := v.ReviewFrom
	v.ReviewFrom = nil
	count := 0
	err := v.entries.Range(v.r, from, nil, func(entryKey []byte, windows []Window[T]) bool {
		if count++; count > reviewedMax {
			v.ReviewFrom = entryKey
			timerErr = v.timers.Set(v.r, v.key, time.UnixMilli(0))
			return false
		}
		timerErr = v.timers.Set(v.r, entryKey[:bytes.LastIndex(entryKey, []byte(separator))], v.closes(windows[0].End))
		return timerErr == nil
	})
	return errors.Join(err, timerErr, v.save())
}

func (v *visit[T]) save() error {
	text, err := json.Marshal(v.settings)
	if err != nil {
		return err
	}
	return v.settingsStore.Put(v.r, settingsKey, text)
}
