// Sinks whose records the host schedules.

package tests

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"millstream"
	"millstream/contract"
	"millstream/contract/consumer"
	"millstream/contract/queue"
	"millstream/contract/run"
	"millstream/contract/tcp"
	"millstream/internal/socket"
	"millstream/internal/task"
	"millstream/internal/transport"
	"millstream/plugintest"
	"millstream/sink"
)

// offerTogether offers all values at once, in their third attempt. The host refuses to begin the ticket 11. It returns
// the ends of the records, in their order.
func offerTogether(t *testing.T, function func(record) error, values ...string) (ends []string, err error) {
	var polled []consumer.Batch
	var records messages
	for _, value := range values {
		records = append(records, text("", value))
	}
	plugintest.New(t, func() {
		sink.Run(func() (err error) {
			polled, err = consumer.PollBatch(uint32(len(values)), 0)
			return err
		})
	}, "null").Consume(records...)
	offers := []queue.Batch{{RecordCount: polled[0].RecordCount, Records: polled[0].Records, FirstTicket: 10, Attempt: 3}}

	s := serve(t)
	task.IsPumped = true
	defer func() { task.IsPumped = false }()
	var lock sync.Mutex
	end := func(parts ...any) {
		lock.Lock()
		defer lock.Unlock()
		ends = append(ends, fmt.Sprintf("%v", parts))
	}
	queue.Fake.Take = func(uint32, uint32) (taken queue.Taken, err error) {
		lock.Lock()
		defer lock.Unlock()
		if len(ends) == len(values)-1 {
			return taken, contract.Stopping
		}
		taken = queue.Taken{Batches: offers, Answers: uint32(min(len(s.open), 1))}
		offers = nil
		return taken, nil
	}
	queue.Fake.Begin = func(ticket uint32, _ *string) bool { return ticket != 11 }
	queue.Fake.Done = func(ticket uint32, _ []byte) { end("done", ticket) }
	queue.Fake.Reject = func(ticket uint32, reason string) { end("reject", ticket, reason) }
	queue.Fake.Retry = func(ticket uint32, afterMs *uint64, _ string) {
		if afterMs == nil {
			end("retry", ticket)
		} else {
			end("retry", ticket, *afterMs)
		}
	}
	queue.Fake.FailedResponse = func() *queue.Response { return &queue.Response{Status: 503, Body: []byte("busy")} }
	plugintest.New(t, func() { sink.Each(function) }, "null")
	err = run.Exports.Run()
	return ends, err
}

func choose(r record) error {
	return map[string]error{
		"soon":  millstream.Retry("why"),
		"later": fmt.Errorf("wrapped: %w", millstream.RetryAfter(time.Duration(r.Attempt())*time.Second, "why")),
		"bad":   errors.New("why"),
		"stop":  millstream.Stop("why"),
	}[string(r.Value)]
}

func TestEachRecordOfASinkEndsAlone(t *testing.T) {
	ends, err := offerTogether(t, choose, "soon", "refused", "later", "bad", "good")
	prints(t, ends, "[[retry 10] [retry 12 3000] [reject 13 why] [done 14]]")
	prints(t, err, "<nil>")
}

func TestNoRecordBeginsAfterAStop(t *testing.T) {
	ends, err := offerTogether(t, choose, "good", "refused", "stop", "good")
	prints(t, ends, "[[done 10]]")
	prints(t, errors.Is(err, contract.Stop), "true")
}

func TestTheRecordOfASinkWaitsForNoOther(t *testing.T) {
	ends, _ := offerTogether(t, func(r record) error {
		_, err := ask(r)
		return err
	}, "", "refused", "unavailable", "")
	prints(t, ends, "[[done 13] [retry 12] [done 10]]")
}

func TestAFailedCallHasItsResponse(t *testing.T) {
	ends, _ := offerTogether(t, func(record) error {
		_, err := (&http.Client{Transport: transport.Transport{}}).Get("http://service.invalid/?unavailable")
		var failed *millstream.CallError
		if errors.As(err, &failed) {
			return millstream.Reject("%d %s", failed.StatusCode, failed.Body)
		}
		return err
	}, "", "refused")
	contains(t, ends, "reject 10")
	contains(t, ends, "503 busy")
}

func TestTheConsumerRejectsTheRecordOfAFunction(t *testing.T) {
	ends, _ := offerTogether(t, func(r record) error {
		if string(r.Value) == "bad" {
			return sink.Reject(r, errors.New("why"))
		}
		return nil
	}, "bad", "refused", "good")
	prints(t, ends, "[[reject 10 why] [done 12]]")
}

// dial returns a connection whose reads end with this error, or else have a byte.
func dial(t *testing.T, end error) net.Conn {
	tcp.Fake.Connect = func(string, uint16, uint32) (tcp.Connection, error) { return 1, nil }
	tcp.Fake.ConnectionDrop = func(tcp.Connection) {}
	tcp.Fake.ConnectionRead = func(tcp.Connection, uint32, uint32) ([]byte, error) { return []byte("a"), end }
	connection, err := socket.Dial(t.Context(), "tcp", "db.invalid:1", time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = connection.Close()
		task.Outage.Store(nil)
		task.LastCall.Store(nil)
	})
	return connection
}

func read(connection net.Conn) { _, _ = connection.Read(make([]byte, 1)) }

func TestAFailureInTheBackgroundRepeatsTheOpenRecords(t *testing.T) {
	broken, renewed := dial(t, nil), dial(t, nil)
	work := tcp.Fake.ConnectionRead
	done := make(chan struct{})
	asked := make(chan struct{})
	// This goroutine belongs to no record, and has a connection that works before the record ends.
	go func() {
		<-asked
		tcp.Fake.ConnectionRead = func(tcp.Connection, uint32, uint32) ([]byte, error) { return nil, contract.Closed }
		read(broken)
		tcp.Fake.ConnectionRead = work
		read(renewed)
		close(done)
	}()
	ends, _ := offerTogether(t, func(r record) error {
		if string(r.Value) == "asks" {
			close(asked)
			<-done
		}
		panic("why")
	}, "asks", "refused", "bad")
	contains(t, ends, "[[retry 10] [reject 12")
}

func TestAWatcherThatClosesASilentConnectionRepeatsTheRecord(t *testing.T) {
	connection := dial(t, nil)
	tcp.Fake.ConnectionWrite = func(tcp.Connection, []byte, uint32) error { return nil }
	tcp.Fake.ConnectionRead = func(tcp.Connection, uint32, uint32) ([]byte, error) { return nil, nil }
	ends, _ := offerTogether(t, func(r record) error {
		_, _ = connection.Write(r.Value)
		time.AfterFunc(200*time.Millisecond, func() { _ = connection.Close() })
		read(connection)
		return errors.New("invalid connection")
	}, "a", "refused")
	prints(t, ends, "[[retry 10]]")
}

func TestAFailureInTheBackgroundEndsTheRunUntilAConnectionWorks(t *testing.T) {
	timeOut := func() net.Conn {
		connection := dial(t, nil)
		_ = connection.SetDeadline(time.Now())
		read(connection)
		return connection
	}
	for _, c := range []struct {
		background func()
		want       string
	}{
		{func() { read(dial(t, contract.Closed)) }, "[] true"},
		{func() { read(dial(t, contract.Closed)); read(dial(t, nil)) }, "[[reject 10 why]] false"},
		{func() { _ = timeOut().Close() }, "[] true"},
		{func() { timeOut() }, "[[reject 10 why]] false"},
	} {
		task.Outage.Store(nil)
		c.background()
		ends, err := offerTogether(t, choose, "bad", "refused")
		prints(t, fmt.Sprint(ends, errors.Is(err, contract.Retry)), c.want)
	}
}

func TestAHangingRecordLetsAllOthersBegin(t *testing.T) {
	const count = 1100
	var others atomic.Int32
	allEnded := make(chan struct{})
	values := append([]string{"hangs"}, make([]string, count+1)...)
	ends, _ := offerTogether(t, func(r record) error {
		if len(r.Value) == 0 {
			if others.Add(1) == count {
				close(allEnded)
			}
			return nil
		}
		r.Task.Yield()
		select {
		case <-allEnded:
			return nil
		case <-time.After(10 * time.Second):
			return errors.New("blocked")
		}
	}, values...)
	prints(t, slices.Contains(ends, "[done 10]"), "true")
}
