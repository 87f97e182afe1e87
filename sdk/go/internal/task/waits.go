// Joins the waits of a sink's records with those of their calls.

package task

import (
	"runtime"
	"sync/atomic"
)

// After this many turns of the scheduler without progress, all other goroutines are taken to be waiting. A wrong guess
// only delays them until the next answer.
const idleTurns = 3

// IsPumped is true if the loop of a sink takes the answers of all calls.
var IsPumped bool

// HasRead is true if a read of a socket has ended since the last wait of the sink's loop.
var HasRead atomic.Bool

// LastOutage is the last failure of any connection. Outage is the same, until any connection works again.
var LastOutage, Outage atomic.Pointer[error]

// Receive passes one answer on to its goroutine, and lets explain add to its error. The transport replaces it.
var Receive = func(explain func(error) error) {}

// AwaitIdle lets the other goroutines start their calls, because a wait in the host blocks the whole instance.
func AwaitIdle() {
	for turns := 0; turns < idleTurns; {
		before := Progress.Load()
		runtime.Gosched()
		if turns++; Progress.Load() != before {
			turns = 0
		}
	}
}

// Later is an error after which a sink tries its record again, when this time has passed.
type Later struct {
	Err     error
	AfterMs uint64
}

func (e *Later) Error() string { return e.Err.Error() }

// Unwrap returns the reason.
func (e *Later) Unwrap() error { return e.Err }

// CallError is the error of a call that has failed because of this response.
type CallError struct {
	Err        error
	StatusCode int
	Body       []byte
}

func (e *CallError) Error() string { return e.Err.Error() }

// Unwrap returns the error without the response.
func (e *CallError) Unwrap() error { return e.Err }
