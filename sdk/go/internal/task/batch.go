// Starts the tasks of a batch, and retires them in their order.

package task

import (
	"sync"
	"unsafe"

	"millstream/contract"
	"millstream/internal/guest"
)

// The most tasks that have begun and are not retired. With Ended, the host sets the limit, and no task waits for the oldest.
const openMax = 1024

// Batch is the work on a batch or a poll.
type Batch struct {
	// Next returns the next task, or nil after the last.
	Next func() *Task
	// Process calls the plugin's function.
	Process func(*Task) error
	// Retire gets the ended tasks, one at a time and in order.
	Retire func(*Task)
	// Ended gets each task as soon as it has ended. With it, the error of a task does not affect the others.
	Ended func(*Task)
	// Abandoned is closed at a failure, to cancel the open calls. A sink has none, since it commits what it can.
	Abandoned chan struct{}

	lock     sync.Mutex
	leaders  sync.WaitGroup
	open     []*Task
	begun    int
	failure  error
	failedAt int
	// Former leaders wait here to lead again, because the stack of a new goroutine is slow to grow.
	vacancy chan bool
}

// Run processes the tasks. It returns the first error that affects more than its record, after which no task begins.
func (b *Batch) Run() error {
	defer setLabel(label())
	b.vacancy = make(chan bool)
	b.lead()
	b.leaders.Wait()
	return b.failure
}

func (b *Batch) lead() {
	for t := b.begin(); t != nil; t = b.begin() {
		setLabel(unsafe.Pointer(t))
		t.Err = guest.Guard(func() error { return b.Process(t) })
		for _, function := range t.atEnd {
			function(t.Err == nil)
		}
		if isLeader := b.end(t); !isLeader && !<-b.vacancy {
			return
		}
	}
	close(b.vacancy)
}

func (b *Batch) begin() *Task {
	b.lock.Lock()
	defer b.lock.Unlock()
	for len(b.open) == openMax && b.Ended == nil {
		oldest := b.open[0]
		b.lock.Unlock()
		<-oldest.ended
		b.lock.Lock()
	}
	if b.failure != nil {
		return nil
	}
	t := b.Next()
	if t != nil {
		t.self = t
		t.Batch = b
		t.Index = b.begun
		b.begun++
		b.open = append(b.open, t)
	}
	return t
}

func (b *Batch) end(t *Task) (isLeader bool) {
	b.lock.Lock()
	defer b.lock.Unlock()
	t.isEnded = true
	t.atEnd = nil
	t.changes = nil
	t.replacement = nil
	// A record whose call a stop has cut off is not finished, even if its function has a fallback.
	if t.failedCall != nil && guest.Effect(t.failedCall) == contract.Stopping {
		t.Err = t.failedCall
		t.Outputs = nil
	}
	if b.Ended != nil {
		t.Err = Blame(t.Err, t.failedCall)
		b.Ended(t)
	} else if t.Err != nil {
		b.noteError(t)
	}
	retired := 0
	for ; retired < len(b.open) && b.open[retired].isEnded; retired++ {
		b.Retire(b.open[retired])
	}
	if retired == len(b.open) {
		b.open = b.open[:0]
	} else {
		b.open = b.open[retired:]
	}
	if t.ended != nil {
		Progress.Add(1)
		close(t.ended)
	}
	return t.ended == nil
}

func (b *Batch) noteError(t *Task) {
	t.Err = Blame(t.Err, t.failedCall)
	if guest.Effect(t.Err) == guest.Rejected {
		return
	}
	if b.failure == nil {
		b.failure = t.Err
		b.failedAt = t.Index
		if b.Abandoned != nil {
			close(b.Abandoned)
		}
	}
	b.failedAt = min(b.failedAt, t.Index)
}
