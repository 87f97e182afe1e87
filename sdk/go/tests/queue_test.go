// Sinks whose records the host schedules.

package tests

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"millstream"
	"millstream/contract"
	"millstream/contract/consumer"
	"millstream/contract/queue"
	"millstream/contract/run"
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
			polled, err = consumer.PollBatch(100, 0)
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
