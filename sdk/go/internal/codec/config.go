// Reads a configuration strictly.

package codec

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// DecodeConfig reads a configuration into a pointer, by the rules of millstream.Config.
func DecodeConfig(text string, target any) error {
	if mistake := planOf(reflect.TypeOf(target)).mistake; mistake != nil {
		return mistake
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	decoder.UseNumber()
	if err := decoder.Decode(target); err != nil {
		if wrong, ok := err.(*json.UnmarshalTypeError); ok {
			return fmt.Errorf("`%s`: expected %v, found %s", cmp.Or(wrong.Field, "config"), wrong.Type, wrong.Value)
		}
		return errors.New(strings.TrimPrefix(err.Error(), "json: "))
	}
	var given any
	if err := Decode([]byte(text), &given); err != nil {
		return err
	}
	if err := checkRequired(reflect.TypeOf(target), given); err != nil {
		return err
	}
	if validator, ok := target.(interface{ Validate() error }); ok {
		return validator.Validate()
	}
	return nil
}

func checkRequired(t reflect.Type, given any) (err error) {
	object, _ := given.(map[string]any)
	switch t.Kind() {
	case reflect.Pointer:
		return checkRequired(t.Elem(), given)
	case reflect.Slice:
		list, _ := given.([]any)
		for _, element := range list {
			err = cmp.Or(err, checkRequired(t.Elem(), element))
		}
	case reflect.Map:
		for _, element := range object {
			err = cmp.Or(err, checkRequired(t.Elem(), element))
		}
	case reflect.Struct:
		for _, field := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			name = cmp.Or(name, field.Name)
			if value, _ := lookUp(object, name); value != nil {
				err = cmp.Or(err, checkRequired(field.Type, value))
			} else if field.Tag.Get("millstream") == "required" {
				return fmt.Errorf("missing field `%s`", name)
			}
		}
	}
	return err
}

// lookUp ignores case, as encoding/json does.
func lookUp(object map[string]any, name string) (any, bool) {
	if value, found := object[name]; found {
		return value, true
	}
	for key, value := range object {
		if strings.EqualFold(key, name) {
			return value, true
		}
	}
	return nil, false
}
