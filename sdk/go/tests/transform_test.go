// Package tests uses the SDK as plugins do. This file has records, errors and descriptions.
package tests

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"millstream"
	"millstream/comparison"
	"millstream/contract"
	compared "millstream/contract/comparison"
	described "millstream/contract/description"
	"millstream/description"
	"millstream/plugintest"
	"millstream/transform"
)

type (
	record   = *millstream.Record
	messages = []millstream.Message
)

var text = plugintest.Text

// prints compares the printed form of a value.
func prints(t *testing.T, got any, want string) {
	t.Helper()
	if fmt.Sprint(got) != want {
		t.Errorf("got  %.500v\nwant %.500s", got, want)
	}
}

func contains(t *testing.T, got any, part string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), part) {
		t.Errorf("%q is not in: %v", part, got)
	}
}

func each(t *testing.T, function millstream.Transform) *plugintest.Host {
	return plugintest.New(t, func() { transform.Each(function) }, "null")
}

func TestRecordsOfAllSizesAreKept(t *testing.T) {
	input := messages{{Time: time.UnixMilli(7), Headers: []millstream.Header{{Key: ""}, {Key: "a", Value: []byte{}}}}}
	for size := range 200 {
		input = append(input, text("", strings.Repeat("x", size)), text(strings.Repeat("k", 8100+size), ""))
	}
	if result := each(t, record.Keep).Transform(input...); !reflect.DeepEqual(result.Outputs, input) {
		t.Error("the outputs differ")
	}
}

func TestOutputsCanBeRouted(t *testing.T) {
	partition := uint32(3)
	routed := millstream.Message{To: "other", ToPartition: &partition, Time: time.UnixMilli(9).UTC()}
	result := each(t, func(r record) (messages, error) {
		r.Key = append(r.Key, "-longer"...)
		return messages{routed, r.Message}, nil
	}).Transform(text("a", "value"))
	if !reflect.DeepEqual(result.Outputs, messages{routed, text("a-longer", "value")}) {
		t.Errorf("got %v", result)
	}
}

func TestMistakesRejectOnlyTheirRecord(t *testing.T) {
	for reason, mistake := range map[string]millstream.Transform{
		"panic: oh":        func(record) (messages, error) { panic("oh") },
		"refused":          func(r record) (messages, error) { return messages{r.Message}, errors.New("refused") },
		"before 1970":      func(record) (messages, error) { return messages{{}, {Time: time.Unix(-5, 0)}}, nil },
		"capital letter":   func(r record) (messages, error) { return r.WithJSON(struct{ a int }{1}) },
		"is not a value":   func(r record) (messages, error) { return r.WithJSON(r) },
		"only `func main`": func(r record) (messages, error) { return r.WithJSON(millstream.Config(0)) },
		`the field "n"`: func(r record) (messages, error) {
			var object millstream.Object
			object.Set("n", math.NaN())
			return r.WithJSON(object)
		},
	} {
		result := each(t, func(r record) (messages, error) {
			if r.Offset() == 1 {
				return mistake(r)
			}
			return r.Keep()
		}).Transform(text("", "a"), text("", "b"), text("", "c"))
		prints(t, result.Values(), "[a c]")
		contains(t, result.Rejected[1], reason)
	}
}

func TestRetryAndStopFailTheBatch(t *testing.T) {
	for kind, err := range map[error]error{contract.Retry: millstream.Retry("why"), contract.Stop: millstream.Stop("why")} {
		result := each(t, func(record) (messages, error) { return nil, fmt.Errorf("wrapped: %w", err) }).Transform(text("", ""))
		prints(t, errors.Is(result.Err, kind), "true")
	}
}

func TestMistakesInMainAreNamed(t *testing.T) {
	var host plugintest.Host
	contains(t, host.Start(t, func() {}, "null"), "main has set no function")
	contains(t, host.Start(t, func() { transform.Each(record.Keep) }, `{"a": 1}`), "has no configuration")
	contains(t, host.Start(t, func() { description.Set(0, nil) }, "null"), "in `func init`")
	contains(t, host.Start(t, func() { millstream.Config([]millstream.Duration{}) }, `["7d", "5m", "5"]`), `"5" is not a time`)
}

func TestAnObjectKeepsOtherFieldsAndHidesAllCopies(t *testing.T) {
	result := each(t, func(r record) (messages, error) {
		object, err := r.Object()
		if err != nil {
			return nil, err
		}
		var inner millstream.Object
		prints(t, object.Get("inner", &inner), "<nil>")
		contains(t, object.Get("none", &inner), `"none" is missing`)
		object.Set("card", "***")
		object.Set("names", inner.Names())
		object.Delete("inner")
		return r.WithJSON(object)
	}).Transform(text("", `{"z": 1.10, "card": 1, "inner": {"b":1,"a":2}, "c\u0061rd": 2}`), text("", "[]"))
	prints(t, result.Values(), `[{"z":1.10,"card":"***","c\u0061rd":"***","names":["b","a"]}]`)
	contains(t, result.Rejected[1], "expected an object")
}

func TestSecretsAndMetrics(t *testing.T) {
	host := each(t, func(r record) (messages, error) {
		millstream.Count("reads", 2)
		secret, err := millstream.Secret(string(r.Key))
		return messages{{Value: secret}}, err
	})
	host.Secrets = map[string]string{"token": "s3"}
	prints(t, host.Transform(text("token", "")).Values(), "[s3]")
	prints(t, errors.Is(host.Transform(text("other", "")).Err, contract.Stop), "true")
	prints(t, host.Metrics, "map[reads:4]")
}

func TestDescriptionAndComparison(t *testing.T) {
	type config struct{ Field string }
	description.Set(config{"shop"}, func(c config) description.Description {
		return description.Description{Groups: description.ByFields(description.Whole(c.Field)), Waits: description.WaitsForTime}
	})
	answer, _ := described.Exports.Describe("null")
	prints(t, answer, `{"groups":{"fields":["shop"]},"waits":"for_time"}`)
	comparison.Set(func(c config, earlier comparison.Earlier[config]) []comparison.Effect {
		return []comparison.Effect{{Message: earlier.Config.Field + c.Field}}
	})
	answer, _ = compared.Exports.Compare(`{"field":"b"}`, `{"config":{"field":"a","gone":1}}`)
	prints(t, answer, `[{"message":"ab","refuses":false}]`)
}
