// Package codec is encoding/json without its silent losses: rounded integers, and structs without exported fields.
package codec

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"sync"
)

// Decode reads JSON into a pointer. A number in an `any` becomes a [json.Number].
func Decode(text []byte, target any) error {
	traits := traitsOf(reflect.TypeOf(target))
	if traits.mistake != nil {
		return traits.mistake
	}
	if !traits.hasAny {
		return json.Unmarshal(text, target)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(target) != nil || len(bytes.Trim(text[decoder.InputOffset():], " \t\r\n")) > 0 {
		// Unmarshal has the better messages.
		return json.Unmarshal(text, target)
	}
	return nil
}

// Encode returns JSON in which <, > and & are not escaped.
func Encode(value any) ([]byte, error) {
	switch value := value.(type) {
	case bool:
		return strconv.AppendBool(nil, value), nil
	case int:
		return strconv.AppendInt(nil, int64(value), 10), nil
	case int64:
		return strconv.AppendInt(nil, value, 10), nil
	case string:
		if isPlain(value) {
			return []byte(`"` + value + `"`), nil
		}
	}
	if mistake := traitsOf(reflect.TypeOf(value)).mistake; mistake != nil {
		return nil, mistake
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	return text.Bytes()[:text.Len()-1], nil
}

func isPlain(text string) bool {
	for _, c := range []byte(text) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			return false
		}
	}
	return true
}

type traits struct {
	hasAny  bool
	mistake error
}

var knownTraits sync.Map

// A type with one of these interfaces has its own form as JSON.
var converters = []reflect.Type{
	reflect.TypeFor[json.Marshaler](), reflect.TypeFor[json.Unmarshaler](),
	reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextUnmarshaler](),
}

func traitsOf(t reflect.Type) *traits {
	if known, ok := knownTraits.Load(t); ok {
		return known.(*traits)
	}
	found := &traits{}
	found.examine(t, map[reflect.Type]bool{nil: true})
	knownTraits.Store(t, found)
	return found
}

func (found *traits) examine(t reflect.Type, seen map[reflect.Type]bool) {
	if seen[t] || slices.ContainsFunc(converters, reflect.PointerTo(t).Implements) {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Interface:
		found.hasAny = true
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		found.examine(t.Elem(), seen)
	case reflect.Struct:
		fields := reflect.VisibleFields(t)
		if len(fields) > 0 && !slices.ContainsFunc(fields, reflect.StructField.IsExported) {
			found.mistake = fmt.Errorf("JSON can't reach the fields of %v: begin %q with a capital letter", t, fields[0].Name)
		}
		for _, field := range fields {
			isFlattened := field.Anonymous && field.Type.Kind() == reflect.Struct
			if field.IsExported() && !isFlattened && field.Tag.Get("json") != "-" {
				found.examine(field.Type, seen)
			}
		}
	}
}
