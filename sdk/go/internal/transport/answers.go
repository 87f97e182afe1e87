// Takes answers from the host, and passes them to the goroutines that wait.

package transport

import (
	"runtime"
	"sync"

	"millstream/contract"
	"millstream/contract/calls"
	"millstream/internal/task"
)

// After this many turns of the scheduler without progress, all other goroutines are taken to be waiting. A wrong guess
// only delays them until the next answer.
const idleTurns = 3

type outcome = contract.Result[calls.Response]

var (
	lock        sync.Mutex
	waiting     = map[uint32]chan outcome{}
	isReceiving bool
)

func start(request calls.Request) (uint32, <-chan outcome) {
	lock.Lock()
	defer lock.Unlock()
	task.Progress.Add(1)
	call := calls.Start(request)
	waiting[call] = make(chan outcome, 1)
	if !isReceiving {
		isReceiving = true
		go func() {
			for awaitIdle(); receive(); awaitIdle() {
			}
		}()
	}
	return call, waiting[call]
}

func forget(call uint32) {
	lock.Lock()
	defer lock.Unlock()
	task.Progress.Add(1)
	delete(waiting, call)
}

// awaitIdle lets the other goroutines start their calls, because calls.Next blocks the whole instance.
func awaitIdle() {
	for turns := 0; turns < idleTurns; {
		before := task.Progress.Load()
		runtime.Gosched()
		if turns++; task.Progress.Load() != before {
			turns = 0
		}
	}
}

// receive passes on one answer. It returns false if no goroutine waits.
func receive() bool {
	lock.Lock()
	defer lock.Unlock()
	if isReceiving = len(waiting) > 0; !isReceiving {
		return false
	}
	if answer := calls.Next(); answer == nil {
		for _, receiver := range waiting {
			receiver <- outcome{Err: &contract.Error{Kind: contract.Unavailable, Message: "the call was cancelled at the end of its batch"}}
		}
		clear(waiting)
	} else if receiver, ok := waiting[answer.Call]; ok {
		receiver <- answer.Outcome
		delete(waiting, answer.Call)
	}
	return true
}
