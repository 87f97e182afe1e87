// Package task runs the records of a batch, so that they wait for their calls concurrently.
//
// One goroutine, the leader, processes record after record. When its record has to wait, another goroutine becomes the
// leader. So a plugin without calls starts no goroutines.
package task

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"unsafe"

	"millstream/contract"
	"millstream/internal/guest"
)

// Progress grows whenever a record begins to wait, or ends after a wait.
var Progress atomic.Uint32

// Turn says which earlier records a record waits for.
type Turn uint8

// The turns, from the shortest wait to the longest.
const (
	AnyTime Turn = iota
	AfterSameKey
	AfterAll
)

// Task is the processing of one record.
type Task struct {
	// A task is the profiler label of its goroutines. The runtime finds an empty list of labels here.
	_    [3]uintptr
	self *Task

	// These fields describe the record as it arrived.
	Topic     string
	Partition uint32
	Offset    int64
	Time      int64
	Key       []byte
	// Value shares memory with that of the record.
	Value []byte
	// Record is the *millstream.Record.
	Record any
	// Next is the following task, if its record is decoded already.
	Next *Task

	// A sink names its record by the ticket. AfterMs is the delay that its error asks for.
	Ticket  uint32
	Attempt uint32
	AfterMs *uint64
	// Rejection is the result of a sink's function that returns no error.
	Rejection error
	// IsUnexplained is true if a sink's function has returned an error that has no kind, as those of drivers.
	IsUnexplained bool

	Batch *Batch
	Index int
	// Outputs are packed.
	Outputs []byte
	Err     error

	// The batch's lock guards the rest.
	turn    Turn
	isEnded bool
	// The channel exists from the first wait on.
	ended       chan struct{}
	failedCall  error
	atEnd       []func(succeeded bool)
	changes     []*Change
	replacement []byte
	isReplaced  bool
}

// http.Get takes no context, so the profiler label, which new goroutines inherit, is the only link from a request to its
// record. The runtime promises to keep these two functions: see go.dev/issue/67401.

//go:linkname setLabel runtime/pprof.runtime_setProfLabel
func setLabel(unsafe.Pointer)

//go:linkname label runtime/pprof.runtime_getProfLabel
func label() unsafe.Pointer

// Current returns the task that the goroutine works for, or nil.
func Current() *Task {
	t := (*Task)(label())
	if t == nil || t.self != t {
		return nil
	}
	t.Batch.lock.Lock()
	defer t.Batch.lock.Unlock()
	if t.isEnded {
		return nil
	}
	return t
}

// Yield lets the next records begin. Call it before a wait.
func (t *Task) Yield() {
	t.Batch.lock.Lock()
	defer t.Batch.lock.Unlock()
	t.yield()
}

func (t *Task) yield() {
	if t.ended == nil && !t.isEnded {
		Progress.Add(1)
		t.ended = make(chan struct{})
		select {
		case t.Batch.vacancy <- true:
		default:
			t.Batch.leaders.Go(t.Batch.lead)
		}
	}
}

// Await waits until the earlier records have ended. It fails if the batch has failed at one of them.
func (t *Task) Await(turn Turn) error {
	b := t.Batch
	if b == nil {
		panic("this record is not being processed: in a test, pass it through millstream/plugintest")
	}
	b.lock.Lock()
	defer b.lock.Unlock()
	for t.turn < turn && !t.isEnded {
		earlier := t.blocker(turn)
		if earlier == nil {
			t.turn = turn
			break
		}
		t.yield()
		b.lock.Unlock()
		<-earlier.ended
		b.lock.Lock()
	}
	if t.isEnded {
		panic("this record is used after its function has returned: wait for the goroutines that you start")
	}
	if b.failure != nil && b.failedAt < t.Index {
		return b.failure
	}
	return nil
}

func (t *Task) blocker(turn Turn) *Task {
	open := t.Batch.open
	for _, earlier := range slices.Backward(open[:t.Index-open[0].Index]) {
		if !earlier.isEnded && (turn == AfterAll || bytes.Equal(earlier.Key, t.Key)) {
			return earlier
		}
	}
	return nil
}

// AtEnd adds a function that runs after the plugin's, and before any record that waits for this one continues.
func (t *Task) AtEnd(function func(succeeded bool)) {
	t.Batch.lock.Lock()
	defer t.Batch.lock.Unlock()
	t.atEnd = append(t.atEnd, function)
}

// NoteFailedCall remembers the error of a call, unless the record itself has caused it.
func (t *Task) NoteFailedCall(err error) {
	t.Batch.lock.Lock()
	defer t.Batch.lock.Unlock()
	if guest.Effect(err) != guest.Rejected {
		t.failedCall = err
	}
}

// ForgetFailedCall undoes [Task.NoteFailedCall] for this error.
func (t *Task) ForgetFailedCall(err error) {
	t.Batch.lock.Lock()
	defer t.Batch.lock.Unlock()
	if t.failedCall == err {
		t.failedCall = nil
	}
}

// Blame gives an error the kind of a call that has failed before it. Many libraries keep only the text of an error,
// and an outage must not reject records.
func Blame(err, failedCall error) error {
	if err == nil {
		return nil
	}
	if failedCall != nil && !errors.As(err, new(contract.Kind)) {
		err = fmt.Errorf("%v (after a failed call: %w)", err, failedCall)
	}
	return &contract.Error{Kind: guest.Effect(err), Message: withoutPaths(err.Error())}
}

// withoutPaths leaves only the host of each URL that net/http has put into an error, as in `Get "URL": reason`. Paths and
// queries can have secrets.
func withoutPaths(text string) string {
	parts := strings.Split(text, ` "http`)
	for index, part := range parts[1:] {
		address, reason, hasReason := strings.Cut(part, `": `)
		if scheme, rest, isURL := strings.Cut(address, "://"); hasReason && isURL {
			host := rest[:strings.IndexAny(rest+"/", "/?#")]
			parts[index+1] = scheme + "://" + host[strings.LastIndex(host, "@")+1:] + `": ` + reason
		}
	}
	return strings.Join(parts, ` "http`)
}

// LastCall has the outcome of the last call that was made for no record, as in a source.
var LastCall atomic.Pointer[error]
