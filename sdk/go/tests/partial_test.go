// Records that the host has added up.

package tests

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"millstream"
	"millstream/description"
	"millstream/plugintest"
	"millstream/transform"
	"millstream/window"
)

func partial(earliest, latest int64) millstream.Message {
	message := at(latest)[0]
	message.SetHeader("millstream.partial", fmt.Appendf(nil, `{"count":5,"earliest":%d,"numbers":{
		"a":{"count":2,"sum":"9.000000000000000001","min":"-1","max":"10.000000000000000001"},
		"b":{"count":0,"sum":"0","min":null,"max":null}}}`, earliest))
	return message
}

func combining(span window.Span) func() {
	return func() {
		options := window.Options[int]{Span: span, DropLate: true, Join: func(a, b int) int { return a + b }}
		counts := window.Open("counts", options, func(r record, w window.Window[int]) (messages, error) {
			return r.WithValue(fmt.Appendf(nil, "%d..%d=%d", w.Start, w.End, w.Value))
		})
		transform.Each(func(r record) (messages, error) {
			totals, err := r.Partial()
			if err != nil {
				return nil, err
			}
			added := 1
			if totals != nil {
				added = totals.Count
			}
			_, err = counts.UpdatePartial(r, r.Key, totals, func(count int) int { return count + added })
			return nil, err
		})
	}
}

func TestACountWithoutFieldsCanAskForPartials(t *testing.T) {
	text, _ := json.Marshal(description.Description{Fields: []string{}, Combines: &description.Combines{}})
	prints(t, string(text), `{"fields":[],"combines":{}}`)
}

func TestAPartialHasExactNumbers(t *testing.T) {
	totals, _ := (&millstream.Record{Message: partial(1, 2)}).Partial()
	prints(t, totals, "&{5 1 map[a:{2 9.000000000000000001 -1 10.000000000000000001} b:{0 0  }]}")
}

func TestAPartialCountsAsItsRecordsAlsoIfItIsLate(t *testing.T) {
	host := plugintest.New(t, combining(window.Hopping(20*ms, 10*ms)), "null")
	host.Transform(at(25)...)
	prints(t, len(host.Transform(partial(1, 2), partial(11, 12), partial(21, 22)).Rejected), "0")
	prints(t, host.Metrics, "map[late_records:10]")
	prints(t, host.AdvanceEventTime(time.UnixMilli(100)).Values(), "[10..30=11 20..40=6]")
}

func TestAPartialOfTwoWindowsOrOfSessionsIsRejected(t *testing.T) {
	for _, span := range []window.Span{window.Tumbling(10 * ms), window.Sessions(10 * ms)} {
		host := plugintest.New(t, combining(span), "null")
		host.Transform(at(10)...)
		contains(t, host.Transform(partial(9, 10)).Rejected[0], "different windows")
		prints(t, host.AdvanceEventTime(time.UnixMilli(100)).Values(), "[10..20=1]")
	}
}
