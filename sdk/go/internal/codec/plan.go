// Decides, once for each type, which of its parts have a fast path.

package codec

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// A plan describes a type.
type plan struct {
	// The kind is Invalid for a type that is left to encoding/json.
	kind    reflect.Kind
	element *plan
	fields  []plannedField
	// The reason why the type, or one in it, would lose its data.
	mistake error
}

type plannedField struct {
	*plan
	index      int
	name       string
	omitsEmpty bool
}

var plans sync.Map

// A type with one of these interfaces has its own form as JSON.
var converters = []reflect.Type{
	reflect.TypeFor[json.Marshaler](), reflect.TypeFor[json.Unmarshaler](),
	reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextUnmarshaler](),
}

func planOf(t reflect.Type) *plan {
	if known, ok := plans.Load(t); ok {
		return known.(*plan)
	}
	made := planner{reflect.TypeFor[json.Number](): {}}.plan(t)
	plans.Store(t, made)
	return made
}

// A planner has the plans that are begun, because a type can contain itself.
type planner map[reflect.Type]*plan

func (begun planner) plan(t reflect.Type) *plan {
	if p := begun[t]; p != nil {
		return p
	}
	p := &plan{}
	begun[t] = p
	if slices.ContainsFunc(converters, reflect.PointerTo(t).Implements) {
		return p
	}
	isFast := true
	switch t.Kind() {
	case reflect.Interface:
		isFast = t == reflect.TypeFor[any]()
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		p.element = begun.plan(t.Elem())
		p.mistake = p.element.mistake
		isFast = t.Elem().Kind() != reflect.Uint8 && (t.Kind() != reflect.Map || t == reflect.TypeFor[map[string]any]())
	case reflect.Struct:
		isFast = begun.planFields(t, p)
	}
	if isFast {
		p.kind = t.Kind()
	}
	return p
}

func (begun planner) planFields(t reflect.Type, p *plan) (isFast bool) {
	const nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-."
	fields := reflect.VisibleFields(t)
	if len(fields) > 0 && !slices.ContainsFunc(fields, reflect.StructField.IsExported) {
		p.mistake = fmt.Errorf("JSON can't reach the fields of %v: begin %q with a capital letter", t, fields[0].Name)
	}
	isFast = true
	for _, field := range fields {
		tag := field.Tag.Get("json")
		if field.Anonymous {
			isFast = false
		} else if !field.IsExported() && field.Name != "_" && tag != "" && tag != "-" {
			p.mistake = fmt.Errorf("JSON can't reach a field of %v: begin %q with a capital letter", t, field.Name)
		} else if field.IsExported() && tag != "-" {
			name, option, _ := strings.Cut(tag, ",")
			planned := plannedField{begun.plan(field.Type), field.Index[0], cmp.Or(name, field.Name), option == "omitempty"}
			isFast = isFast && (option == "" || planned.omitsEmpty) &&
				strings.Trim(planned.name, nameCharacters) == "" && p.field(planned.name) < 0
			p.fields = append(p.fields, planned)
			p.mistake = cmp.Or(p.mistake, planned.mistake)
		}
	}
	return isFast
}

// field returns the index of the field with this name in any case, or -1.
func (p *plan) field(name string) int {
	for index := range p.fields {
		if strings.EqualFold(p.fields[index].name, name) {
			return index
		}
	}
	return -1
}
