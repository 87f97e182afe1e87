// Compares the fast paths with encoding/json, and checks configurations.

package codec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

func FuzzSplit(f *testing.F) {
	const sample = ` {"a\u00e4\n": [1, -0.5e+3, {"b": null}, []], "c": true, "d":{}, "c":false} `
	for cut := range len(sample) {
		f.Add([]byte(sample[:cut] + sample[cut+1:]))
		f.Add([]byte(sample[:cut]))
	}
	f.Add([]byte(`{"a":` + strings.Repeat("[", 100) + strings.Repeat("]", 100) + "}"))
	f.Fuzz(func(t *testing.T, text []byte) {
		var want map[string]json.RawMessage
		isObject := json.Unmarshal(text, &want) == nil && want != nil
		fields, err := Split(text)
		got := map[string]json.RawMessage{}
		for _, field := range fields {
			var name string
			_ = json.Unmarshal(field.Name, &name)
			got[name] = field.Value
		}
		if isObject != (err == nil) || isObject && !reflect.DeepEqual(got, want) {
			t.Fatalf("%q: got %s, %v", text, got, err)
		}
	})
}

type kinds struct {
	S      string `json:"s,omitempty"`
	B      bool
	I      int8
	U      uint16
	F      float64 `json:",omitempty"`
	G      float32
	N      json.Number
	T      *time.Time
	Y      []byte
	L      []kinds `json:"l,omitempty"`
	P      *[]string
	A      any
	M      map[string]any
	O      map[int]any
	R      json.RawMessage
	Hidden int `json:"-"`
	Q      struct {
		I int `json:",string"`
	}
}

func FuzzFastPaths(f *testing.F) {
	const sample = `{"s":"ä\u2028<\"","b":true,"I":-128,"U":65535,"F":1.5e-7,"G":0.1,"N":12,"T":"2026-03-01T10:00:00Z","Y":"aGk=",
		"l":[{"F":-0.0,"P":[]},null,{"P":["a",null],"\u0073":"x"}],"A":[1,{"b":null,"a":[]}],"M":{"k":false},"O":{"1":1e400},
		"R":null,"Hidden":1,"Q":{"I":"1"},"L":[{"U":1}],"M":{"j":"é"}}`
	for cut := range len(sample) {
		f.Add([]byte(sample[:cut] + sample[cut+1:]))
		f.Add([]byte(sample[:cut] + "9" + sample[cut:]))
	}
	f.Add([]byte(`{"A":` + strings.Repeat("[", 100) + strings.Repeat("]", 100) + "}"))
	f.Fuzz(func(t *testing.T, text []byte) {
		var got, want kinds
		isValid := json.Valid(text) && decodeSlowly(text, &want, false) == nil
		if err := Decode(text, &got); isValid != (err == nil) || isValid && !reflect.DeepEqual(got, want) {
			t.Fatalf("%s: got %+v, %v", text, got, err)
		}
		var standard encoder
		standard.slowly(want)
		if again, err := Encode(want); (err == nil) != (standard.err == nil) || err == nil && !bytes.Equal(again, standard.text) {
			t.Fatalf("got %s, want %s", again, standard.text)
		}
	})
}

func TestNumbersStayExact(t *testing.T) {
	text := []byte(`{"Inner":[{"id":123456789012345678901234567890,"s":"<&>"}]}`)
	var value struct{ Inner []map[string]any }
	if err := Decode(text, &value); err != nil {
		t.Fatal(err)
	}
	if again, err := Encode(value); !bytes.Equal(again, text) {
		t.Errorf("got %s, %v", again, err)
	}
	if Decode(append(text, '}'), &value) == nil {
		t.Error("text after the value is accepted")
	}
}

func TestMistakesInAConfigurationAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		`{"limit": 0}`:                "<nil>",
		`null`:                        "missing field `limit`",
		`{"limit": 1, "limt": 1}`:     `unknown field "limt"`,
		`{"limit": "1"}`:              "`limit`: expected int, found string",
		`{"limit": 1, "rules": [{}]}`: "missing field `path`",
	} {
		var config struct {
			Limit int `json:"limit" millstream:"required"`
			Rules []struct {
				Path string `json:"path" millstream:"required"`
			}
		}
		if got := fmt.Sprint(DecodeConfig(text, &config)); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
