// The Go type of each WIT type, and its layout in the canonical ABI of components.

package main

import (
	"fmt"
	"strings"

	"millstream/internal/wit"
)

// A scalar has a Go type, a type as a parameter of Wasm, and a size in memory.
type scalar struct {
	goType, core string
	size         int
}

var scalars = map[string]scalar{
	"bool":     {"bool", "bool", 1},
	"u8":       {"byte", "uint32", 1},
	"u16":      {"uint16", "uint32", 2},
	"u32":      {"uint32", "uint32", 4},
	"u64":      {"uint64", "uint64", 8},
	"s64":      {"int64", "int64", 8},
	"f64":      {"float64", "float64", 8},
	"enum":     {"uint8", "uint32", 1},
	"resource": {"uint32", "uint32", 4},
}

// shape returns the kind of a type, or the name of a group of types with its own form in Go.
func shape(t *wit.Type) string {
	switch {
	case scalars[t.Kind].size > 0:
		return "scalar"
	case t.Kind == "list" && payload(t).Kind == "u8":
		return "bytes"
	case t.Kind == "variant" && strings.HasSuffix(t.Name, "error"):
		return "error"
	}
	return t.Kind
}

// payload returns the one type that the elements or cases of a type have.
func payload(t *wit.Type) (found *wit.Type) {
	for _, field := range t.Fields {
		if field.Type.Kind == "_" {
			continue
		}
		if found != nil && goType(found) != goType(field.Type) {
			panic(unsupported(t))
		}
		found = field.Type
	}
	return found
}

func unsupported(t *wit.Type) string {
	return fmt.Sprintf("the generator does not support this use of the %s %s", t.Kind, t.Name)
}

func goType(t *wit.Type) string {
	if t.Name != "" {
		return exported(t.Name)
	}
	switch t.Kind {
	case "_":
		return "struct{}"
	case "string":
		return "string"
	case "list":
		return "[]" + goType(payload(t))
	case "tuple":
		return fmt.Sprintf("[%d]%s", len(t.Fields), goType(payload(t)))
	case "result":
		return "contract.Result[" + goType(t.Fields[0].Type) + "]"
	case "option":
		if payload(t).Kind == "list" {
			return goType(payload(t))
		}
		return "*" + goType(payload(t))
	}
	return scalars[t.Kind].goType
}

func exported(name string) (joined string) {
	for word := range strings.SplitSeq(name, "-") {
		switch word {
		case "id", "url", "tls", "guid", "json":
			joined += strings.ToUpper(word)
		default:
			joined += strings.ToUpper(word[:1]) + word[1:]
		}
	}
	return joined
}

func local(name string) string {
	first, rest, found := strings.Cut(name, "-")
	if !found {
		return name
	}
	return first + exported(rest)
}

type layout struct {
	size int
	// align is also the offset of a variant's payload.
	align int
	// offsets are those of a record's fields.
	offsets []int
}

func layoutOf(t *wit.Type) layout {
	l := layout{align: 1}
	switch shape(t) {
	case "scalar":
		return layout{size: scalars[t.Kind].size, align: scalars[t.Kind].size}
	case "string", "bytes", "list":
		return layout{size: 8, align: 4}
	case "_", "record", "tuple":
		for _, field := range t.Fields {
			inner := layoutOf(field.Type)
			offset := roundUp(l.size, inner.align)
			l = layout{offset + inner.size, max(l.align, inner.align), append(l.offsets, offset)}
		}
	default:
		for _, field := range t.Fields {
			inner := layoutOf(field.Type)
			l = layout{size: max(l.size, inner.size), align: max(l.align, inner.align)}
		}
		l.size += l.align
	}
	l.size = roundUp(l.size, l.align)
	return l
}

func roundUp(size, align int) int { return (size + align - 1) / align * align }
