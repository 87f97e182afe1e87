// Finds the stored fields that a type drops, and tells a removal from a rename.

package codec

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// DecodeStored is [Decode] for a value of a store. It also returns the fields that T drops, or fails if one of them may
// have been renamed.
func DecodeStored[T any](text []byte) (value T, dropped []string, err error) {
	if decodeInto(text, &value, true) == nil {
		return value, nil, nil
	}
	value = *new(T)
	if err := Decode(text, &value); err != nil {
		return value, nil, err
	}
	again, err := Encode(&value)
	if err != nil {
		return value, nil, err
	}
	var stored, written any
	// Both are valid JSON.
	_, _ = Decode(text, &stored), Decode(again, &written)
	dropped = lacking(stored, written, isZero)
	if added := lacking(written, stored, func(any) bool { return false }); len(dropped) > 0 && len(added) > 0 {
		return value, nil, fmt.Errorf("it has the field %q, which the type lacks, and lacks the type's field %q: "+
			"if that is a rename, give the field the tag `json:%[1]q`; or convert the values in a new format, "+
			"or deploy or roll back with --rebuild", dropped[0], added[0])
	}
	return value, dropped, nil
}

// lacking returns the fields of one untyped value that another lacks, at any depth.
func lacking(one, other any, isExempt func(any) bool) (names []string) {
	switch one := one.(type) {
	case []any:
		items, _ := other.([]any)
		for index := range min(len(one), len(items)) {
			names = append(names, lacking(one[index], items[index], isExempt)...)
		}
	case map[string]any:
		fields, _ := other.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(one)) {
			if field, found := lookUp(fields, name); found {
				names = append(names, lacking(one[name], field, isExempt)...)
			} else if !isExempt(one[name]) {
				names = append(names, name)
			}
		}
	}
	return names
}

// isZero is true for the values that a missing field gets anyway, and that `omitempty` or `omitzero` leave out.
func isZero(value any) bool {
	switch value := value.(type) {
	case []any:
		return len(value) == 0
	case map[string]any:
		return len(lacking(value, nil, isZero)) == 0
	case json.Number:
		return strings.Trim(string(value), "-0.") == ""
	}
	return value == nil || value == false || value == ""
}
