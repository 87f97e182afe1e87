// A JSON object whose fields are decoded only on demand.

package millstream

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"millstream/internal/codec"
	"millstream/internal/guest"
	"millstream/internal/task"
)

// Object is a JSON object. Unlike a struct, it keeps the fields that the plugin does not know, in their order and byte
// for byte, and it is faster. The zero value is an empty object.
//
// Copies of any other share their fields, like those of a map. But a change reaches neither the record nor an outer
// object: use [Record.WithJSON] and [Object.Set]. A record whose output has the old text instead is rejected.
type Object struct{ *content }

type content struct {
	fields []codec.Field
	// The first error of Set.
	err    error
	change task.Change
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
	if o.content == nil {
		o.content = &content{}
	}
	text, err := codec.Encode(value)
	if err != nil {
		o.noteChange(name)
		if o.err == nil {
			o.err = fmt.Errorf("the field %q: %w", name, err)
		}
		return
	}
	// A name can occur twice, and no old value may stay behind.
	found := false
	for index := range o.fields {
		if isName(o.fields[index].Name, name) {
			if !bytes.Equal(o.fields[index].Value, text) {
				o.noteChange(name)
			}
			o.fields[index].Value = text
			found = true
		}
	}
	if !found {
		o.noteChange(name)
		quoted, _ := codec.Encode(name) // Each string has JSON.
		o.fields = append(o.fields, codec.Field{Name: quoted, Value: text})
	}
}

// Delete removes a field, if the object has it.
func (o *Object) Delete(name string) {
	if !o.Has(name) {
		return
	}
	o.noteChange(name)
	o.fields = slices.DeleteFunc(o.fields, func(field codec.Field) bool { return isName(field.Name, name) })
}

// Names returns the names of the fields in their order.
func (o *Object) Names() (names []string) {
	for _, field := range o.all() {
		names = append(names, codec.Unquote(field.Name))
	}
	return names
}

// MarshalJSON returns the object's text.
func (o Object) MarshalJSON() ([]byte, error) {
	if o.content == nil {
		return []byte("{}"), nil
	}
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
	if o.err == nil {
		o.change.IsPending.Store(false)
	}
	return append(text, '}'), o.err
}

// UnmarshalJSON reads an object, such as one in a field of another.
func (o *Object) UnmarshalJSON(text []byte) error { return o.read(bytes.Clone(text)) }

func (o *Object) read(text []byte) error {
	fields, err := codec.Split(text)
	o.content = &content{fields: fields, change: task.Change{Before: text}}
	return err
}

func (o *Object) noteChange(name string) {
	// A field that is added to an empty object hides nothing, and `{}` can be anywhere in an output.
	if len(o.change.Before) > len("{}") && !o.change.IsPending.Swap(true) {
		o.change.Field = name
		if current := task.Current(); current != nil {
			current.NoteChange(&o.change)
		}
	}
}

func (o *Object) all() []codec.Field {
	if o.content == nil {
		return nil
	}
	return o.fields
}

func (o *Object) index(name string) int {
	index := len(o.all()) - 1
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
