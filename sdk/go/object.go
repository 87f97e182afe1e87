// A JSON object whose fields are decoded only on demand.

package millstream

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"millstream/internal/codec"
	"millstream/internal/guest"
)

// Object is a JSON object. Unlike a struct, it keeps the fields that the plugin does not know, in their order and byte
// for byte, and it is faster. The zero value is an empty object.
type Object struct {
	fields []codec.Field
	// The first error of Set.
	err error
}

// Has returns true if the object has this field.
func (o *Object) Has(name string) bool { return o.index(name) >= 0 }

// Get reads a field into a pointer, like [Message.JSON]. A missing field is an error.
func (o *Object) Get(name string, target any) error {
	index := o.index(name)
	if index < 0 {
		return guest.Errorf("the field %q is missing", name)
	}
	if err := codec.Decode(o.fields[index].Value, target); err != nil {
		return guest.Errorf("the field %q: %w", name, err)
	}
	return nil
}

// Set replaces or adds a field. If the value has no JSON, writing the object fails.
func (o *Object) Set(name string, value any) {
	text, err := codec.Encode(value)
	if err != nil {
		if o.err == nil {
			o.err = fmt.Errorf("the field %q: %w", name, err)
		}
		return
	}
	// A name can occur twice, and no old value may stay behind.
	found := false
	for index := range o.fields {
		if isName(o.fields[index].Name, name) {
			o.fields[index].Value = text
			found = true
		}
	}
	if !found {
		quoted, _ := codec.Encode(name) // Each string has JSON.
		o.fields = append(o.fields, codec.Field{Name: quoted, Value: text})
	}
}

// Delete removes a field, if the object has it.
func (o *Object) Delete(name string) {
	o.fields = slices.DeleteFunc(o.fields, func(field codec.Field) bool { return isName(field.Name, name) })
}

// Names returns the names of the fields in their order.
func (o *Object) Names() (names []string) {
	for _, field := range o.fields {
		names = append(names, codec.Unquote(field.Name))
	}
	return names
}

// MarshalJSON returns the object's text.
func (o Object) MarshalJSON() ([]byte, error) {
	size := 2
	for _, field := range o.fields {
		size += len(field.Name) + len(field.Value) + 2
	}
	text := append(make([]byte, 0, size), '{')
	for index, field := range o.fields {
		if index > 0 {
			text = append(text, ',')
		}
		text = append(append(append(text, field.Name...), ':'), field.Value...)
	}
	return append(text, '}'), o.err
}

// UnmarshalJSON reads an object, such as one in a field of another.
func (o *Object) UnmarshalJSON(text []byte) (err error) {
	o.fields, err = codec.Split(bytes.Clone(text))
	return err
}

func (o *Object) index(name string) int {
	index := len(o.fields) - 1
	for index >= 0 && !isName(o.fields[index].Name, name) {
		index--
	}
	return index
}

func isName(quoted []byte, name string) bool {
	inner := quoted[1 : len(quoted)-1]
	// Escapes make a name longer.
	if len(inner) <= len(name) {
		return string(inner) == name && !strings.Contains(name, `\`)
	}
	return bytes.IndexByte(inner, '\\') >= 0 && codec.Unquote(quoted) == name
}
