// Windows, and changes of their settings.

package tests

import (
	"fmt"
	"testing"
	"time"
	_ "time/tzdata"

	"millstream"
	"millstream/plugintest"
	"millstream/transform"
	"millstream/window"
)

const ms = time.Millisecond

func windowed(span window.Span, grace time.Duration) func() {
	return func() {
		options := window.Options[int]{Span: span, Grace: grace, Join: func(a, b int) int { return a + b }}
		counts := window.Open("counts", options, func(r record, w window.Window[int]) (messages, error) {
			return r.WithValue(fmt.Appendf(nil, "%d..%d=%d", w.Start, w.End, w.Value))
		})
		transform.Each(func(r record) (messages, error) {
			_, err := counts.Update(r, r.Key, increment)
			return nil, err
		})
	}
}

func at(times ...int64) (records messages) {
	for _, when := range times {
		records = append(records, millstream.Message{Key: []byte("a"), Time: time.UnixMilli(when)})
	}
	return records
}

func TestWindowsCloseAfterTheirGrace(t *testing.T) {
	host := plugintest.New(t, windowed(window.Hopping(20*ms, 10*ms), 5*ms), "null")
	prints(t, host.Transform(at(1, 24, 19)...).Values(), "[]")
	prints(t, host.Transform(at(25)...).Values(), "[0..20=2]")
	result := host.Transform(at(15, 2, 45)...)
	prints(t, result.Values(), "[10..30=4 20..40=2]")
	contains(t, result.Rejected[1], "late: its windows are closed, because other records are 23 ms ahead")
	prints(t, host.Metrics, "map[late_records:2]")
}

func TestARecordJoinsSessions(t *testing.T) {
	host := plugintest.New(t, windowed(window.Sessions(10*ms), 0), "null")
	prints(t, host.Transform(at(0, 18, 9, 28)...).Values(), "[0..28=3]")
	contains(t, host.Transform(at(27)...).Rejected[0], "late")
	prints(t, host.AdvanceEventTime(time.UnixMilli(100)).Values(), "[28..38=1]")
	prints(t, len(host.State("counts"))+len(host.State("counts.closed")), "0")
}

func TestANewSizeBeginsAfterTheLastWindow(t *testing.T) {
	host := plugintest.New(t, windowed(window.Tumbling(10*ms), 0), "null")
	host.Transform(at(1)...)
	prints(t, host.Start(t, windowed(window.Tumbling(25*ms), 0), "null"), "<nil>")
	prints(t, host.Transform(at(2, 12, 22, 27, 50)...).Values(), "[0..10=2 10..20=1 20..25=1 25..50=1]")
}

func TestANewGraceAppliesToAllOpenWindows(t *testing.T) {
	host := plugintest.New(t, windowed(window.Tumbling(10*ms), 0), "null")
	input := at(1)
	for key := range 1500 {
		input = append(input, millstream.Message{Key: fmt.Append(nil, key), Time: time.UnixMilli(11)})
	}
	host.Transform(input...)
	prints(t, host.Start(t, windowed(window.Tumbling(10*ms), 50*ms), "null"), "<nil>")
	contains(t, host.Transform(at(2)...).Rejected[0], "late")
	prints(t, len(host.AdvanceEventTime(time.UnixMilli(69)).Outputs), "0")
	prints(t, len(host.AdvanceEventTime(time.UnixMilli(70)).Outputs), "1500")
}

func TestCalendarWindowsFollowTheClocks(t *testing.T) {
	for span, bounds := range map[window.Span][2]string{
		window.Days(1, "Europe/Berlin"):     {"2026-03-28T23", "2026-03-29T22"},
		window.Days(1, "America/Sao_Paulo"): {"2018-11-04T03", "2018-11-05T02"},
		window.Days(1, "America/Havana"):    {"2023-11-05T04", "2023-11-06T05"},
		window.Days(1, "America/Santiago"):  {"2023-04-01T03", "2023-04-02T04"},
		window.Weeks(1, "Asia/Tokyo"):       {"2026-03-01T15", "2026-03-08T15"},
		window.Months(3, "Asia/Tokyo"):      {"2026-03-31T15", "2026-06-30T15"},
	} {
		start, _ := time.Parse("2006-01-02T15", bounds[0])
		end, _ := time.Parse("2006-01-02T15", bounds[1])
		result := plugintest.New(t, windowed(span, 0), "null").Transform(at(start.UnixMilli(), end.UnixMilli()-1, end.UnixMilli())...)
		prints(t, result.Values(), fmt.Sprintf("[%d..%d=2]", start.UnixMilli(), end.UnixMilli()))
	}
}
