// Concurrent calls, in transforms, sinks and sources.

package tests

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"

	"millstream"
	"millstream/contract"
	"millstream/contract/calls"
	"millstream/internal/transport"
	"millstream/plugintest"
	"millstream/sink"
	"millstream/source"
	"millstream/state"
	"millstream/transform"
)

// service answers the newest call first, with the offset of its record. A query names an error instead.
type service struct {
	open     []calls.Answer
	started  uint32
	mostOpen int
}

func serve(t *testing.T) *service {
	// Wasm has one thread.
	before := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(before) })
	s := &service{}
	calls.Fake.Start = func(request calls.Request) uint32 {
		s.started++
		answer := calls.Answer{Call: s.started}
		if _, kind, _ := strings.Cut(request.URL, "?"); kind != "" {
			answer.Outcome.Err = contract.Kind(kind)
		} else {
			answer.Outcome.Value = calls.Response{Status: 200, Body: fmt.Append(nil, *request.Offset)}
		}
		s.open = append(s.open, answer)
		s.mostOpen = max(s.mostOpen, len(s.open))
		return s.started
	}
	calls.Fake.Next = func() *calls.Answer {
		newest := s.open[len(s.open)-1]
		s.open = s.open[:len(s.open)-1]
		return &newest
	}
	return s
}

// ask keeps only the text of an error, as some libraries do.
func ask(r record) (messages, error) {
	response, err := (&http.Client{Transport: transport.Transport{}}).Get("http://service.invalid/?" + string(r.Value))
	if err != nil {
		return nil, errors.New(err.Error())
	}
	body, err := io.ReadAll(response.Body)
	return messages{{Value: body}}, err
}

func TestRecordsWaitConcurrentlyAndStayInOrder(t *testing.T) {
	s := serve(t)
	values := each(t, ask).Transform(make(messages, 3000)...).Values()
	for offset := range 3000 {
		prints(t, values[offset], fmt.Sprint(offset))
	}
	prints(t, s.mostOpen > 512 && s.mostOpen <= 1024, "true")
}

func TestGoroutinesAndLocksOfThePluginWork(t *testing.T) {
	serve(t)
	var login sync.Once
	result := each(t, func(r record) (outputs messages, err error) {
		login.Do(func() { _, _ = ask(r) })
		var group sync.WaitGroup
		group.Go(func() { _, _ = ask(r) })
		group.Go(func() { outputs, err = ask(r) })
		group.Wait()
		return outputs, err
	}).Transform(make(messages, 4)...)
	prints(t, result.Values(), "[0 1 2 3]")
}

func TestStateAroundACallIsSequential(t *testing.T) {
	for _, options := range [][]state.Option{nil, {state.OwnKeyOnly()}} {
		s := serve(t)
		host := plugintest.New(t, func() {
			counts := state.Open[int]("counts", options...)
			transform.Each(func(r record) (messages, error) {
				count, err := counts.Update(r, r.Key, increment)
				_, callErr := ask(r)
				return messages{{Value: fmt.Append(nil, count)}}, errors.Join(err, callErr)
			})
		}, "null")
		result := host.Transform(text("a", ""), text("b", ""), text("a", "invalid"), text("c", ""), text("a", ""), text("b", ""))
		prints(t, result.Values(), "[1 1 1 2 2]")
		prints(t, s.mostOpen > 1, fmt.Sprint(options != nil))
	}
}

func TestErrorsOfCallsKeepTheirEffect(t *testing.T) {
	for kind, effect := range map[string]error{"unavailable": contract.Retry, "not-granted": contract.Stop, "invalid": nil} {
		serve(t)
		result := each(t, ask).Transform(text("", ""), text("", kind), text("", ""))
		prints(t, errors.Is(result.Err, effect), "true")
		contains(t, result, kind)
	}
}

func TestASinkCommitsWhatItHasFinished(t *testing.T) {
	for kind, effect := range map[string]error{"unavailable": contract.Retry, "stopping": nil} {
		serve(t)
		host := plugintest.New(t, func() { sink.Forward(ask) }, "null")
		result := host.Consume(text("", ""), text("", "invalid"), text("", ""), text("", kind), text("", ""))
		prints(t, result.Values(), "[0 2]")
		contains(t, result.Rejected[1], "invalid")
		prints(t, host.Committed, "3")
		prints(t, errors.Is(result.Err, effect), "true")
	}
}

func TestASinkCanKeepTheOrderOfAKey(t *testing.T) {
	s := serve(t)
	plugintest.New(t, func() {
		sink.Each(func(r record) (err error) {
			if err = r.AwaitSameKey(); err == nil {
				_, err = ask(r)
			}
			return err
		})
	}, "null").Consume(text("a", ""), text("a", "unavailable"), text("a", ""))
	prints(t, []int{s.mostOpen, int(s.started)}, "[1 2]")
}

func TestASourceIsRunAgainAfterAnOutage(t *testing.T) {
	serve(t)
	result := plugintest.New(t, func() {
		source.Run(func() error {
			_, err := ask(&millstream.Record{Message: text("", "unavailable")})
			return err
		})
	}, "null").Produce(1)
	prints(t, errors.Is(result.Err, contract.Retry), "true")
}

func TestErrorsOfCallsNameOnlyTheHost(t *testing.T) {
	serve(t)
	contains(t, each(t, ask).Transform(text("", "unavailable")).Err, `Get "http://service.invalid": unavailable`)
	prints(t, each(t, ask).Transform(text("", "invalid")).Rejected[0], `Get "http://service.invalid": invalid`)
}
