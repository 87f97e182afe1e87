// Stored fields that a type lacks.

package tests

import (
	"fmt"
	"testing"

	"millstream/contract/log"
	"millstream/plugintest"
	"millstream/state"
	"millstream/transform"
)

type renamed struct {
	Seen int `json:"seen"`
}

type lenient struct {
	Count   int
	Omitted int `json:"omitted,omitempty"`
}

// told reads two values with this JSON as T, and returns the error and the log.
func told[T any](t *testing.T, json string, options ...state.Option) string {
	host := plugintest.New(t, counter(func([]byte) []byte { return []byte(json) }), "null")
	host.Transform(text("", "a"), text("", "b"))
	prints(t, host.Start(t, counter(func(value T) T { return value }, options...), "null"), "<nil>")
	var lines []string
	log.Fake.Log = func(_ log.Level, line string) { lines = append(lines, line) }
	err := host.Transform(text("", "a"), text("", "b")).Err
	return fmt.Sprint(err, lines)
}

func TestARenamedFieldStopsTheStage(t *testing.T) {
	const reason = `has the field "count", which the type lacks, and lacks the type's field "seen"`
	contains(t, told[renamed](t, `{"count":3}`), reason)
	contains(t, told[[]*renamed](t, `[{"seen":1},{"count":3}]`), reason)
	contains(t, told[map[int]struct{ renamed }](t, `{"7":{"count":3}}`), reason)
}

func TestARemovedFieldIsNamedOnce(t *testing.T) {
	const warning = `<nil> [store "store": the type lacks the stored field "last", so writes drop it]`
	prints(t, told[lenient](t, `{"count":3,"last":{"at":1}}`), warning)
	prints(t, told[lenient](t, `{"count":3,"omitted":0,"last":1}`), warning)
}

func TestValuesThatLoseNothingAreReadQuietly(t *testing.T) {
	prints(t, told[lenient](t, `{"COUNT":3,"omitted":0}`), "<nil> []")
	prints(t, told[renamed](t, `{"count":0,"last":null}`), "<nil> []")
	prints(t, told[any](t, `{"count":3}`), "<nil> []")
}

func TestConversionsAndTablesMayIgnoreFields(t *testing.T) {
	same := state.Older(0, func(old renamed) renamed { return old })
	prints(t, told[renamed](t, `{"count":3}`, state.Format(1), same), "<nil> []")
	host := plugintest.New(t, func() {
		rows := state.OpenTable[renamed]("rows")
		transform.Each(func(r record) (messages, error) {
			row, _, err := rows.Get(r, r.Key)
			return messages{{Value: fmt.Append(nil, row)}}, err
		})
	}, "null")
	host.Put("rows", "a", `{"count":3}`)
	prints(t, host.Transform(text("a", "")).Values(), "[{0}]")
}
