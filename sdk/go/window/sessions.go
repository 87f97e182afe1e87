// Sessions. Each is an entry of its own, and those of a key sort by their ends, so a record reads only its neighbours.
// Each key has a timer that is not later than the close of its first session.

package window

import (
	"errors"
	"math"
	"slices"
	"time"
)

// sessionKey puts a letter for the number of digits before the end, so that the keys sort like their ends.
func (v *visit[T]) sessionKey(end int64) []byte {
	entryKey := fixedKey(v.key, end)
	digits := len(v.key) + len(separator)
	return slices.Insert(entryKey, digits, 'a'+byte(len(entryKey)-digits))
}

// sessionsAfter returns the sessions that end after a time, as long as they are wanted, and the first that is not.
func (v *visit[T]) sessionsAfter(at int64, isWanted func(Window[T]) bool) (found []Window[T], next *Window[T], err error) {
	first := v.sessionKey(at + 1)
	err = v.entries.Range(v.r, first, v.sessionKey(math.MaxInt64), func(entryKey []byte, windows []Window[T]) bool {
		switch session := windows[0]; {
		case string(entryKey) != string(v.sessionKey(session.End)):
			// The entry belongs to another key, which contains the separator.
		case isWanted(session):
			found = append(found, session)
		default:
			next = &session
		}
		return next == nil
	})
	return found, next, err
}

// updateSession adds a record whose session alone would be reach. It returns its session, or none if it is late.
func (v *visit[T]) updateSession(reach bounds, change func(T) T) ([]Window[T], error) {
	closedEnd, _, err := v.closedEnds.Get(v.r, v.key)
	if err != nil || reach.start < closedEnd {
		return nil, err
	}
	touched, _, err := v.sessionsAfter(reach.start, func(other Window[T]) bool { return other.Start < reach.end })
	if err != nil || len(touched) == 0 && !v.isOpen(reach.end, v.now) {
		return nil, err
	}
	if len(touched) == 0 {
		err = v.timers.Set(v.r, v.key, v.closes(reach.end))
	}
	session := Window[T]{Start: reach.start, End: reach.end}
	for index, other := range touched {
		if index == 0 {
			session.Value = other.Value
		} else if v.options.Join != nil {
			session.Value = v.options.Join(session.Value, other.Value)
		} else {
			// These are the last sessions before other windows, and the plugin can't join them any more.
			session.End = other.Start
			break
		}
		session.Start = min(session.Start, other.Start)
		session.End = max(session.End, other.End)
		err = errors.Join(err, v.entries.Delete(v.r, v.sessionKey(other.End)))
	}
	session.Value = change(session.Value)
	entry := []Window[T]{session}
	return entry, errors.Join(err, v.entries.Put(v.r, v.sessionKey(session.End), entry))
}

// closeSessions deletes and returns the sessions that close at this time or before it.
func (v *visit[T]) closeSessions(at time.Time) ([]Window[T], error) {
	closedEnd, _, err := v.closedEnds.Get(v.r, v.key)
	if err != nil {
		return nil, err
	}
	closed, next, err := v.sessionsAfter(closedEnd, func(session Window[T]) bool { return !v.closes(session.End).After(at) })
	for _, session := range closed {
		closedEnd = session.End
		err = errors.Join(err, v.entries.Delete(v.r, v.sessionKey(closedEnd)), v.closedEnds.Put(v.r, v.key, closedEnd))
	}
	if err != nil || next == nil && closedEnd == 0 {
		return nil, err
	}
	if next != nil {
		return closed, v.timers.Set(v.r, v.key, v.closes(next.End))
	}
	// The closed end is needed until a record of that session is late anyway.
	if reach, isSession := v.sessionReach(closedEnd - 1); isSession && v.closes(reach.end).After(at) {
		return closed, v.timers.Set(v.r, v.key, v.closes(reach.end))
	}
	return closed, v.closedEnds.Delete(v.r, v.key)
}
