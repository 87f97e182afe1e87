// The kinds of windows, and the windows that a time belongs to. Times are milliseconds since the Unix epoch.

package window

import (
	"errors"
	"sync"
	"time"
)

const (
	dayMs = 24 * 60 * 60 * 1000
	// 5 January 1970.
	firstMondayMs = 4 * dayMs
)

// Span says how windows follow each other.
type Span struct{ span span }

// Tumbling returns windows of this size, one after the other.
func Tumbling(size time.Duration) Span { return Hopping(size, size) }

// Hopping returns windows of this size, of which one begins every so often. So a record belongs to several.
func Hopping(size, every time.Duration) Span {
	return Span{span{Kind: fixed, Size: size.Milliseconds(), Every: every.Milliseconds()}}
}

// Sessions returns windows that end when a key has had no record for this time. They need [Options].Join.
func Sessions(gap time.Duration) Span {
	return Span{span{Kind: sessions, Size: gap.Milliseconds(), Every: gap.Milliseconds()}}
}

// Days returns windows from midnight to midnight in a zone like "Asia/Tokyo" or "UTC", counted from 1970.
func Days(count int64, zone string) Span { return Span{span{days, count, count, zone}} }

// Weeks is [Days] for weeks, which begin on Monday.
func Weeks(count int64, zone string) Span { return Span{span{weeks, count, count, zone}} }

// Months is [Days] for months. Three are a quarter.
func Months(count int64, zone string) Span { return Span{span{months, count, count, zone}} }

const (
	fixed    = "fixed"
	sessions = "sessions"
	days     = "days"
	weeks    = "weeks"
	months   = "months"
)

// A span counts in milliseconds, or in the unit that its kind names.
type span struct {
	Kind  string `json:"kind"`
	Size  int64  `json:"size"`
	Every int64  `json:"every"`
	Zone  string `json:"zone,omitzero"`
}

type bounds struct{ start, end int64 }

func (s span) check() error {
	switch {
	case s.Size <= 0 || s.Every <= 0:
		return errors.New("a window is at least a millisecond long")
	case s.Every > s.Size:
		return errors.New("windows that begin less often than they end leave records out: use a shorter `every`")
	case s.Size/s.Every > 1000:
		return errors.New("a record would belong to more than 1000 windows: use a longer `every`")
	}
	_, err := time.LoadLocation(s.Zone)
	return err
}

// windows returns the windows that have this time, the last one first. Sessions have no fixed bounds.
func (s span) windows(at int64) (found []bounds) {
	switch s.Kind {
	case sessions:
	case fixed:
		for start := at - at%s.Every; start >= 0 && at-start < s.Size; start -= s.Every {
			found = append(found, bounds{start, start + s.Size})
		}
	default:
		found = append(found, s.calendarWindow(at))
	}
	return found
}

// firstStart returns the start of the first window that begins at this time or later.
func (s span) firstStart(at int64) int64 {
	switch s.Kind {
	case sessions:
		return at
	case fixed:
		return at + (s.Every-at%s.Every)%s.Every
	}
	return s.calendarWindow(at - 1).end
}

func (s span) calendarWindow(at int64) bounds {
	count := at / dayMs
	switch s.Kind {
	case weeks:
		count /= 7
	case months:
		year, month, _ := time.UnixMilli(at).UTC().Date()
		count = int64(year-1970)*12 + int64(month-1)
	}
	// No zone is a whole unit ahead of UTC, so this window is not earlier than the one that is wanted.
	count += s.Size - count%s.Size
	for s.startOf(count) > at {
		count -= s.Size
	}
	return bounds{s.startOf(count), s.startOf(count + s.Size)}
}

// startOf returns the first time at which the clocks show the beginning of a day, week or month, or jump over it.
func (s span) startOf(count int64) int64 {
	local := count * dayMs
	switch s.Kind {
	case weeks:
		local = local*7 + firstMondayMs
	case months:
		local = time.Date(1970, time.Month(count+1), 1, 0, 0, 0, 0, time.UTC).UnixMilli()
	}
	// time.Date leaves open which time it returns when the clocks change at midnight.
	before := time.UnixMilli(local - dayMs).In(location(s.Zone))
	_, offset := before.Zone()
	start := time.UnixMilli(local - int64(offset)*1000).In(before.Location())
	if _, changed := start.Zone(); changed != offset {
		change, _ := start.ZoneBounds()
		return max(change.UnixMilli(), local-int64(changed)*1000)
	}
	return start.UnixMilli()
}

var locations sync.Map

func location(zone string) *time.Location {
	if known, ok := locations.Load(zone); ok {
		return known.(*time.Location)
	}
	loaded, err := time.LoadLocation(zone)
	if err != nil {
		panic(err)
	}
	locations.Store(zone, loaded)
	return loaded
}
