// Writes JSON.

package codec

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
	"unsafe"
)

// Encode returns JSON in which <, > and & are not escaped.
func Encode(value any) ([]byte, error) {
	e := encoder{text: make([]byte, 0, 96)}
	e.any(value, 0)
	return e.text, e.err
}

// An encoder does nothing more after an error.
type encoder struct {
	text []byte
	err  error
}

func (e *encoder) any(value any, depth int) {
	switch typed := value.(type) {
	case nil:
		e.text = append(e.text, "null"...)
	case bool:
		e.text = strconv.AppendBool(e.text, typed)
	case string:
		e.string(typed)
	case json.Number:
		if skipNumber([]byte(typed), 0) == len(typed) {
			e.text = append(e.text, typed...)
		} else {
			e.slowly(value)
		}
	default:
		e.value(planOf(reflect.TypeOf(value)), reflect.ValueOf(value), depth)
	}
}

func (e *encoder) value(p *plan, v reflect.Value, depth int) {
	kind := p.kind
	if depth++; depth > fastDepthMax {
		kind = reflect.Invalid
	}
	switch {
	case e.err != nil:
	case p.mistake != nil:
		e.err = p.mistake
	case kind == reflect.String:
		e.string(v.String())
	case kind == reflect.Bool:
		e.text = strconv.AppendBool(e.text, v.Bool())
	case kind >= reflect.Int && kind <= reflect.Int64:
		e.text = strconv.AppendInt(e.text, v.Int(), 10)
	case kind >= reflect.Uint && kind <= reflect.Uint64:
		e.text = strconv.AppendUint(e.text, v.Uint(), 10)
	case kind == reflect.Float64 && needsNoExponent(math.Abs(v.Float())):
		e.text = strconv.AppendFloat(e.text, v.Float(), 'f', -1, 64)
	case kind == reflect.Struct:
		e.fields(p, v, depth)
	case kind == reflect.Interface:
		e.any(v.Interface(), depth)
	case (kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Map) && v.IsNil():
		e.any(nil, depth)
	case kind == reflect.Pointer:
		e.value(p.element, v.Elem(), depth)
	case kind == reflect.Map:
		e.object(v.Interface().(map[string]any), depth)
	case kind == reflect.Slice:
		e.text = append(e.text, '[')
		for index := range v.Len() {
			e.separate()
			e.value(p.element, v.Index(index), depth)
		}
		e.text = append(e.text, ']')
	case v.CanAddr():
		e.slowly(v.Addr().Interface())
	default:
		e.slowly(v.Interface())
	}
}

func (e *encoder) fields(p *plan, v reflect.Value, depth int) {
	e.text = append(e.text, '{')
	for index := range p.fields {
		field := &p.fields[index]
		if value := v.Field(field.index); !field.omitsEmpty || !isEmpty(value) {
			e.separate()
			e.text = append(append(append(e.text, '"'), field.name...), '"', ':')
			e.value(field.plan, value, depth)
		}
	}
	e.text = append(e.text, '}')
}

func (e *encoder) object(object map[string]any, depth int) {
	e.text = slices.Grow(e.text, len(object)*usualFieldBytes)
	names := make([]string, 0, usualFields)
	for name := range object {
		names = append(names, name)
	}
	slices.Sort(names)
	e.text = append(e.text, '{')
	for _, name := range names {
		e.separate()
		e.string(name)
		e.text = append(e.text, ':')
		e.any(object[name], depth)
	}
	e.text = append(e.text, '}')
}

// separate writes a comma, except before a first element.
func (e *encoder) separate() {
	if last := e.text[len(e.text)-1]; last != '[' && last != '{' {
		e.text = append(e.text, ',')
	}
}

func (e *encoder) string(text string) {
	if isPlain(text) {
		e.text = append(append(append(e.text, '"'), text...), '"')
	} else {
		e.slowly(text)
	}
}

func (e *encoder) slowly(value any) {
	if e.err != nil {
		return
	}
	buffer := bytes.NewBuffer(e.text)
	standard := json.NewEncoder(buffer)
	standard.SetEscapeHTML(false)
	e.err = standard.Encode(value)
	e.text = bytes.TrimSuffix(buffer.Bytes(), []byte("\n"))
}

// isPlain returns true if a text is the same in JSON.
func isPlain(text string) bool {
	for len(text) >= 8 {
		if word := wordAt(unsafe.StringData(text)); specials(word)|word&highBits != 0 {
			break
		}
		text = text[8:]
	}
	var all byte
	for _, c := range []byte(text) {
		if all |= c; c < ' ' || c == '"' || c == '\\' {
			return false
		}
	}
	return all < utf8.RuneSelf || utf8.ValidString(text) && !strings.Contains(text, "\u2028") && !strings.Contains(text, "\u2029")
}

func needsNoExponent(size float64) bool { return size == 0 || size >= 1e-6 && size < 1e21 }

func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Array, reflect.Map, reflect.Slice:
		return v.Len() == 0
	}
	return v.Kind() != reflect.Struct && v.IsZero()
}
