// Compares the codec with encoding/json on random types, and on texts that mostly fit them.

package codec

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"
)

var seeds = flag.Uint64("seeds", 700, "the number of random types")

// appender shows how often it is decoded, and whether it is encoded through a pointer.
type appender []string

func (a *appender) UnmarshalJSON(text []byte) error {
	*a = append(*a, string(text))
	return nil
}

func (a *appender) MarshalJSON() ([]byte, error) { return json.Marshal(len(*a)) }

var (
	leaves = []any{"", false, 0, int8(0), uint8(0), uint64(0), 0.0, float32(0), json.Number(""), json.RawMessage{}, time.Time{},
		big.Int{}, appender{}, map[string]any{}, []any{}, new(any)}
	numbers = strings.Fields("0 -0 1 -1 127 128 256 0.1 -0.0 1e2 1E-6 1e-7 1e21 1e400 9007199254740993 18446744073709551615")
	pieces  = []string{"a", "plain text ", "!#[]", "<&>", "ä", "😀", "\u2028", "\x7f", "\xff", "\xe2\x80", "\xa2", "\xdc",
		`\"`, `\\`, `\/`, `\n`, `\u0000`, `\ud83d`, `\uDE00`}
	names = []string{"a", "A", "k", "\u212a", "F0", "f1", `\u0061`, "-", "a b", ""}
)

type generator struct{ *rand.Rand }

func pick[T any](g generator, from ...T) T { return from[g.IntN(len(from))] }

func (g generator) several(separator string, one func() string) string {
	parts := make([]string, g.IntN(5))
	for index := range parts {
		parts[index] = one()
	}
	return strings.Join(parts, separator)
}

func (g generator) goType(depth int) reflect.Type {
	switch g.IntN(7 + depth*depth*4) {
	case 0:
		return reflect.PointerTo(g.goType(depth + 1))
	case 1:
		return reflect.SliceOf(g.goType(depth + 1))
	case 2:
		element := g.goType(depth + 1)
		return pick(g, reflect.ArrayOf(2, element), reflect.MapOf(reflect.TypeFor[string](), element))
	case 3, 4, 5:
		fields := make([]reflect.StructField, g.IntN(4))
		for index := range fields {
			tag := pick(g, "", pick(g, names...)) + pick(g, "", ",omitempty", pick(g, "", ",", ",string", ",omitzero"))
			fields[index] = reflect.StructField{Name: fmt.Sprint("F", index), Type: g.goType(depth + 1), Tag: reflect.StructTag(`json:"` + tag + `"`)}
		}
		return reflect.StructOf(fields)
	}
	return reflect.TypeOf(pick(g, leaves...))
}

func (g generator) text(t reflect.Type) string {
	comma := pick(g, ",", " ,\n\t")
	switch kind := t.Kind(); {
	case g.IntN(12) == 0:
		return pick(g, "null", "null", `"2026-03-01T10:00:00Z"`, "7", strings.Repeat("[", 40)+strings.Repeat("]", 40))
	case kind == reflect.Interface:
		return g.text(g.goType(2))
	case kind == reflect.Pointer:
		return g.text(t.Elem())
	case kind == reflect.Slice || kind == reflect.Array:
		return "[" + g.several(comma, func() string { return g.text(t.Elem()) }) + "]"
	case kind == reflect.Map:
		return "{" + g.several(comma, func() string { return g.text(t.Key()) + " : " + g.text(t.Elem()) }) + "}"
	case kind == reflect.Struct && t.Name() == "" && t.NumField() > 0:
		return "{" + g.several(comma, func() string {
			field := t.Field(g.IntN(t.NumField()))
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			return `"` + pick(g, name, field.Name, pick(g, names...)) + `":` + g.text(field.Type)
		}) + "}"
	case kind == reflect.String:
		return `"` + g.several("", func() string { return pick(g, pieces...) }) + `"`
	case kind == reflect.Bool:
		return pick(g, "true", "false")
	}
	return pick(g, numbers...)
}

func TestTheCodecEqualsTheStandardLibrary(t *testing.T) {
	for seed := range *seeds {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		goType := g.goType(0)
		for range 3 {
			// Later texts are read over the values of earlier ones.
			got, want := reflect.New(goType), reflect.New(goType)
			for range 3 {
				text := []byte(g.text(goType))
				if g.IntN(5) == 0 {
					text[g.IntN(len(text))] = pick(g, []byte("\x00\x1f \"\\,:]}0e-")...)
				}
				if _, err := Split(text); (err == nil) != (json.Valid(text) && bytes.TrimSpace(text)[0] == '{') {
					t.Fatalf("seed %d: splitting %q: %v", seed, text, err)
				}
				isValid := json.Valid(text) && decodeSlowly(text, want.Interface(), false) == nil
				input := bytes.Clone(text)
				err := Decode(input, got.Interface())
				clear(input) // A plugin may overwrite its record.
				if isValid != (err == nil) || isValid && !reflect.DeepEqual(got.Interface(), want.Interface()) {
					t.Fatalf("seed %d: %q as %v: got %v, %v, want %v", seed, text, goType, got.Elem(), err, want.Elem())
				}
				for _, value := range []any{want.Interface(), want.Elem().Interface(), string(text), json.Number(text), math.Float64frombits(g.Uint64())} {
					compareEncodings(t, seed, value)
				}
				if !isValid {
					break
				}
			}
		}
	}
}

func TestADeepValueDecodesNothingTwice(t *testing.T) {
	var value struct {
		A appender
		B any
	}
	if err := Decode([]byte(`{"A":1,"B":`+strings.Repeat("[", 40)+strings.Repeat("]", 40)+"}"), &value); err != nil || len(value.A) != 1 {
		t.Errorf("got %v, %v", value.A, err)
	}
}

func compareEncodings(t *testing.T, seed uint64, value any) {
	var standard encoder
	standard.slowly(value)
	if got, err := Encode(value); (err == nil) != (standard.err == nil) || err == nil && !bytes.Equal(got, standard.text) {
		t.Fatalf("seed %d: %#v: got %s, %v, want %s", seed, value, got, err, standard.text)
	}
}
