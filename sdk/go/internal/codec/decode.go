// Package codec is encoding/json without its silent losses: rounded integers, and structs without exported fields.
//
// In Wasm, encoding/json takes most of a plugin's time. So the usual values have fast paths with the same results. All
// other values, and all errors, are left to encoding/json.
package codec

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strconv"
	"unsafe"
)

// Deeper values are left to encoding/json, which has the limits and finds cycles.
const fastDepthMax = 32

// The strings of an untyped value up to this size are parts of one copy. A string that is kept holds all of it.
const sharedBytesMax = 512

// Guesses that spare maps and buffers their growth. A map with 16 slots holds 14 fields.
const (
	usualFields     = 14
	usualFieldBytes = 28
)

// Decode reads JSON into a pointer. A number in an `any` becomes a [json.Number].
func Decode(text []byte, target any) error { return decodeInto(text, target, false) }

// With isStrict, a field that its struct lacks is an error.
func decodeInto(text []byte, target any, isStrict bool) error {
	if pointer := reflect.ValueOf(target); pointer.Kind() == reflect.Pointer && !pointer.IsNil() {
		p := planOf(pointer.Type().Elem())
		if p.mistake != nil {
			return p.mistake
		}
		if skipSpace(text, p.decode(text, skipSpace(text, 0), pointer.Elem(), 0, isStrict)) == len(text) {
			return nil
		}
	}
	if !json.Valid(text) {
		return json.Unmarshal(text, target)
	}
	return decodeSlowly(text, target, isStrict)
}

func decodeSlowly(text []byte, target any, isStrict bool) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if isStrict {
		decoder.DisallowUnknownFields()
	}
	return decoder.Decode(target)
}

// decode reads the value at an index. It returns the index after it, or -1.
func (p *plan) decode(text []byte, i int, v reflect.Value, depth int, isStrict bool) int {
	switch first := at(text, i); {
	case depth > fastDepthMax:
	case first == '{' && p.kind == reflect.Struct:
		return p.decodeStruct(text, i, v, depth+1, isStrict)
	case first == '[' && p.kind == reflect.Slice && v.IsNil() && at(text, skipSpace(text, i+1)) != ']':
		return walk(text, i, func(_ []byte, start int) int {
			v.Grow(1)
			v.SetLen(v.Len() + 1)
			return p.element.decode(text, start, v.Index(v.Len()-1), depth+1, isStrict)
		})
	case first != 'n' && p.kind == reflect.Pointer && v.IsNil():
		v.Set(reflect.New(v.Type().Elem()))
		return p.element.decode(text, i, v.Elem(), depth+1, isStrict)
	case (first == '{' && p.kind == reflect.Map || p.kind == reflect.Interface) && v.IsNil():
		isShared := depth == 0 && len(text) <= sharedBytesMax
		if isShared {
			text = bytes.Clone(text)
		}
		value, end := decodeAny(text, i, depth, isShared)
		if value != nil && end >= 0 {
			v.Set(reflect.ValueOf(value))
		}
		return end
	}
	end := skipValue(text, i, depth)
	if end < 0 || !p.decodeScalar(text[i:end], v) && decodeSlowly(text[i:end], v.Addr().Interface(), isStrict) != nil {
		return -1
	}
	return end
}

func (p *plan) decodeStruct(text []byte, i int, v reflect.Value, depth int, isStrict bool) int {
	index := -1
	return walk(text, i, func(name []byte, start int) int {
		// Fields mostly come in the order of the struct.
		if index++; index == len(p.fields) || p.fields[index].name != string(name[1:len(name)-1]) {
			index = p.field(Unquote(name))
		}
		if index < 0 && isStrict {
			return -1
		}
		if index < 0 {
			return skipValue(text, start, depth)
		}
		return p.fields[index].decode(text, start, v.Field(p.fields[index].index), depth, isStrict)
	})
}

// decodeScalar returns false if there is no fast path for this valid JSON.
func (p *plan) decodeScalar(token []byte, v reflect.Value) bool {
	switch first := token[0]; {
	case first == 'n':
		return p.kind != reflect.Invalid && v.IsZero()
	case p.kind == reflect.String && first == '"':
		v.SetString(Unquote(token))
	case p.kind == reflect.Bool && (first == 't' || first == 'f'):
		v.SetBool(first == 't')
	case p.kind >= reflect.Int && p.kind <= reflect.Int64:
		number, err := strconv.ParseInt(view(token), 10, 64)
		if err != nil || v.OverflowInt(number) {
			return false
		}
		v.SetInt(number)
	case p.kind >= reflect.Uint && p.kind <= reflect.Uint64:
		number, err := strconv.ParseUint(view(token), 10, 64)
		if err != nil || v.OverflowUint(number) {
			return false
		}
		v.SetUint(number)
	case p.kind == reflect.Float64:
		number, err := strconv.ParseFloat(view(token), 64)
		if err != nil {
			return false
		}
		v.SetFloat(number)
	default:
		return false
	}
	return true
}

// decodeAny makes strings that share memory with the text, if that is allowed.
func decodeAny(text []byte, i, depth int, isShared bool) (any, int) {
	switch first := at(text, i); {
	case depth > fastDepthMax:
		var value any
		end := skipValue(text, i, depth)
		if end < 0 || decodeSlowly(text[i:end], &value, false) != nil {
			return nil, -1
		}
		return value, end
	case first == '{':
		size := 0
		if depth == 0 {
			size = min(len(text)/usualFieldBytes*2, usualFields)
		}
		object := make(map[string]any, size)
		return object, walk(text, i, func(name []byte, start int) (end int) {
			object[unquote(name, isShared)], end = decodeAny(text, start, depth+1, isShared)
			return end
		})
	case first == '[':
		list := make([]any, 0, 2)
		end := walk(text, i, func(_ []byte, start int) int {
			element, end := decodeAny(text, start, depth+1, isShared)
			list = append(list, element)
			return end
		})
		return list, end
	}
	switch end := skipValue(text, i, depth); {
	case end < 0 || text[i] == 'n':
		return nil, end
	case text[i] == '"':
		return unquote(text[i:end], isShared), end
	case text[i] == 't' || text[i] == 'f':
		return text[i] == 't', end
	default:
		return json.Number(asString(text[i:end], isShared)), end
	}
}

// Unquote returns the text of a valid JSON string.
func Unquote(quoted []byte) string { return unquote(quoted, false) }

func unquote(quoted []byte, isShared bool) string {
	if inner := asString(quoted[1:len(quoted)-1], isShared); isPlain(inner) {
		return inner
	}
	var text string
	_ = json.Unmarshal(quoted, &text)
	return text
}

func asString(token []byte, isShared bool) string {
	if isShared {
		return view(token)
	}
	return string(token)
}

// view returns a string without a copy. The bytes must not change while it is in use.
func view(token []byte) string { return unsafe.String(unsafe.SliceData(token), len(token)) }
