// Takes answers from the host, and passes them to the goroutines that wait.

package transport

import (
	"sync"

	"millstream/contract"
	"millstream/contract/calls"
	"millstream/internal/task"
)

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
	task.Receive = receiveReady
	if !isReceiving && !task.IsPumped {
		isReceiving = true
		go func() {
			for task.AwaitIdle(); receive(); task.AwaitIdle() {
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

// receive passes on one answer. It returns false if no goroutine waits.
func receive() bool {
	lock.Lock()
	defer lock.Unlock()
	if isReceiving = len(waiting) > 0; !isReceiving {
		return false
	}
	deliver(calls.Next())
	return true
}

// receiveReady passes on an answer that the host has.
func receiveReady(explain func(error) error) {
	lock.Lock()
	defer lock.Unlock()
	answer := calls.Next()
	if answer != nil && answer.Outcome.Err != nil {
		answer.Outcome.Err = explain(answer.Outcome.Err)
	}
	deliver(answer)
}

func deliver(answer *calls.Answer) {
	if answer == nil {
		for _, receiver := range waiting {
			receiver <- outcome{Err: &contract.Error{Kind: contract.Unavailable, Message: "the call was cancelled at the end of its batch"}}
		}
		clear(waiting)
	} else if receiver, ok := waiting[answer.Call]; ok {
		receiver <- answer.Outcome
		delete(waiting, answer.Call)
	}
}
