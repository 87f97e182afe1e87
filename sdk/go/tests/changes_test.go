// Changes that must not be lost without an error.

package tests

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"millstream"
	"millstream/plugintest"
	"millstream/sink"
	"millstream/state"
	"millstream/transform"
)

type (
	object = *millstream.Object
	editor = func(record, object) (messages, error)
)

const order = `{"card":1,"user":{"pin":2},"items":[{"a":3,"b":4}]}`

func editing(edit editor) millstream.Transform {
	return func(r record) (messages, error) {
		o, _ := r.Object()
		return edit(r, o)
	}
}

func TestAChangeThatIsNotWrittenRejectsItsRecord(t *testing.T) {
	for reason, edit := range map[string]editor{
		`"card" is not in the output`: func(r record, o object) (messages, error) {
			o.Set("card", 0)
			return r.Keep()
		},
		`"user" is not in the output`: func(r record, o object) (messages, error) {
			o.Delete("user")
			return messages{{Value: r.Value}}, nil
		},
		`"pin" is not in the output`: func(r record, o object) (messages, error) {
			var user millstream.Object
			_ = o.Get("user", &user)
			user.Set("pin", 0)
			return r.WithJSON(o)
		},
		"return their result": func(r record, o object) (messages, error) {
			o.Set("card", 0)
			_, _ = r.WithJSON(o)
			return r.Keep()
		},
		`begin "card" with a capital letter`: func(r record, _ object) (messages, error) {
			// go vet refuses such a struct in the source.
			number := reflect.TypeFor[int]()
			fields := []reflect.StructField{{Name: "ID", Type: number}, {Name: "card", PkgPath: "main", Type: number, Tag: `json:"card"`}}
			return nil, r.JSON(reflect.New(reflect.StructOf(fields)).Interface())
		},
	} {
		contains(t, each(t, editing(edit)).Transform(text("", order)).Rejected, reason)
		contains(t, plugintest.New(t, func() { sink.Forward(editing(edit)) }, "null").Consume(text("", order)).Rejected, reason)
	}
}

func TestCorrectChangesPass(t *testing.T) {
	for want, edit := range map[string]editor{
		"": func(_ record, o object) (messages, error) {
			o.Set("card", 0)
			return nil, nil
		},
		order: func(r record, o object) (messages, error) {
			o.Set("card", 1)
			o.Delete("card")
			_, _ = r.WithJSON(0)
			return r.WithValue(r.Value)
		},
		strings.Replace(order, "1", "0", 1) + " " + order: func(r record, o object) (messages, error) {
			o.Set("card", 0)
			masked, err := r.WithJSON(o)
			return append(masked, r.Message), err
		},
		`[{"b":4,"c":5,"d":{}}]`: func(r record, o object) (messages, error) {
			var items []millstream.Object
			_ = o.Get("items", &items)
			for _, copied := range items {
				copied.Delete("a")
				copied.Set("c", 5)
				copied.Set("d", millstream.Object{})
			}
			return r.WithJSON(items)
		},
	} {
		result := each(t, editing(edit)).Transform(text("", order))
		prints(t, result.Values(), "["+want+"]")
		prints(t, result.Rejected, "map[]")
	}
}

func TestAnUnreadableObjectIsNotWrittenEmpty(t *testing.T) {
	host := each(t, editing(func(r record, o object) (messages, error) { return r.WithJSON(o) }))
	contains(t, host.Transform(text("", "[]")).Rejected, "expected an object")
}

func TestAnOverwrittenKeyKeepsItsTurn(t *testing.T) {
	serve(t)
	host := plugintest.New(t, func() {
		counts := state.Open[int]("counts", state.OwnKeyOnly())
		transform.Each(func(r record) (messages, error) {
			count, _ := counts.Update(r, r.Key, increment)
			copy(r.Key, "*")
			_, err := ask(r)
			return messages{{Value: fmt.Append(nil, count)}}, err
		})
	}, "null")
	prints(t, host.Transform(text("a", "invalid"), text("a", "")).Values(), "[1]")
}
