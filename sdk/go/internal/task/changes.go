// Finds changes that a function has made and then left out of its outputs, which would leak the data that it masks.

package task

import (
	"bytes"
	"errors"
	"fmt"
	"sync/atomic"
)

// Change is a change of a JSON object.
type Change struct {
	Field string
	// Before is the text from which the object was read.
	Before []byte
	// IsPending is true until the object is written.
	IsPending atomic.Bool
}

// NoteChange remembers a change for [Task.LostChange].
func (t *Task) NoteChange(change *Change) {
	t.Batch.lock.Lock()
	defer t.Batch.lock.Unlock()
	t.changes = append(t.changes, change)
}

// NoteReplacement remembers the value of the last output that was made from the record.
func (t *Task) NoteReplacement(value []byte) {
	if t.Batch != nil {
		t.Batch.lock.Lock()
		defer t.Batch.lock.Unlock()
		t.replacement = value
		t.isReplaced = true
	}
}

// LostChange returns an error if the values of the outputs have old data in the place of changed data.
func (t *Task) LostChange(values [][]byte) error {
	if t.isReplaced && t.isOriginal(t.replacement) {
		return nil
	}
	hasOriginal, hasOther := false, false
	for _, value := range values {
		for _, change := range t.changes {
			if change.IsPending.Load() && bytes.Contains(value, change.Before) {
				return fmt.Errorf("the change of the field %q is not in the output: return r.WithJSON(object), "+
					"and Set an inner object in its parent", change.Field)
			}
		}
		if t.isOriginal(value) {
			hasOriginal = true
		} else {
			hasOther = true
		}
	}
	if t.isReplaced && hasOriginal && !hasOther && !bytes.Equal(t.replacement, t.Value) {
		return errors.New("WithValue and WithJSON don't change the record: return their result, or r.WithValue(r.Value) for the old value")
	}
	return nil
}

func (t *Task) isOriginal(value []byte) bool {
	return len(value) > 0 && len(value) == len(t.Value) && &value[0] == &t.Value[0]
}
