// Writes the code that converts values. In that code, p is an address and c is the abi.Call.

package main

import (
	"fmt"
	"strings"

	"millstream/internal/wit"
)

var text = fmt.Sprintf

func address(offset int) string { return strings.TrimSuffix(text("p+%d", offset), "+0") }

// kinds returns the cases of an error as a list of arguments.
func kinds(t *wit.Type) (list string) {
	for _, field := range t.Fields {
		if (field.Type.Kind == "string") == (field.Name == "stopping") {
			panic(unsupported(t))
		}
		list += ", contract." + exported(field.Name)
	}
	return list
}

// literal returns a record or a tuple, with the expression that value returns for each field.
func literal(t *wit.Type, value func(index int) string) string {
	code := goType(t) + "{\n"
	for index, field := range t.Fields {
		if field.Name != "" {
			code += exported(field.Name) + ": "
		}
		code += value(index) + ",\n"
	}
	return code + "}"
}

// load returns an expression for the value at an offset from p.
func load(t *wit.Type, offset int) string {
	at := address(offset)
	l := layoutOf(t)
	switch shape(t) {
	case "_":
		return "struct{}{}"
	case "scalar":
		return text("*abi.At[%s](%s)", goType(t), at)
	case "string", "bytes", "list":
		return fromSpan(t, text("*abi.At[abi.Span](%s)", at))
	case "record", "tuple":
		return literal(t, func(index int) string { return load(t.Fields[index].Type, offset+l.offsets[index]) })
	case "option":
		return optional(t, text("*abi.At[bool](%s)", at), load(payload(t), offset+l.align))
	case "result":
		inner := offset + l.align
		return text("func() (r %s) {\nif *abi.At[bool](%s) {\nr.Err = abi.LoadError(%s%s)\n} else {\nr.Value = %s\n}\nreturn r\n}()",
			goType(t), at, address(inner), kinds(t.Fields[1].Type), load(t.Fields[0].Type, inner))
	}
	panic(unsupported(t))
}

func fromSpan(t *wit.Type, span string) string {
	if shape(t) != "list" {
		return text("abi.Load%s(%s)", exported(shape(t)), span)
	}
	element := payload(t)
	return text("abi.LoadList(%s, %d, func(p uint32) %s {\nreturn %s\n})",
		span, layoutOf(element).size, goType(element), load(element, 0))
}

func optional(t *wit.Type, isSome, value string) string {
	if payload(t).Kind != "list" {
		value = text("abi.Some(%s)", value)
	}
	return text("abi.If(%s, func() %s { return %s })", isSome, goType(t), value)
}

// store returns statements that write a value to zeroed memory at an offset from p.
func store(t *wit.Type, offset int, value string) (code string) {
	at := address(offset)
	l := layoutOf(t)
	switch shape(t) {
	case "_":
	case "scalar":
		return text("*abi.At[%s](%s) = %s\n", goType(t), at, value)
	case "string", "bytes", "list":
		return text("*abi.At[abi.Span](%s) = %s\n", at, toSpan(t, value))
	case "record":
		for index, field := range t.Fields {
			code += store(field.Type, offset+l.offsets[index], value+"."+exported(field.Name))
		}
	case "tuple":
		for index, field := range t.Fields {
			code += store(field.Type, offset+l.offsets[index], text("%s[%d]", value, index))
		}
	case "option":
		return text("*abi.At[bool](%s) = %s != nil\n", at, value) + store(payload(t), offset+l.align, orZero(t, value))
	case "error":
		return text("c.StoreError(%s, %s%s)\n", at, value, kinds(t))
	case "result":
		failure := "err"
		if t.Fields[1].Type.Kind == "string" {
			failure = "err.Error()"
		}
		return text("if err != nil {\n*abi.At[bool](%s) = true\n%sreturn p\n}\n%s",
			at, store(t.Fields[1].Type, offset+l.align, failure), store(t.Fields[0].Type, offset+l.align, value))
	default:
		panic(unsupported(t))
	}
	return code
}

func toSpan(t *wit.Type, value string) string {
	if shape(t) != "list" {
		return text("c.Store%s(%s)", exported(shape(t)), value)
	}
	element := payload(t)
	return text("abi.StoreList(c, %s, %d, func(p uint32, v %s) {\n%s})",
		value, layoutOf(element).size, goType(element), store(element, 0, "v"))
}

func orZero(option *wit.Type, value string) string {
	if payload(option).Kind == "list" {
		return value
	}
	return text("abi.OrZero(%s)", value)
}

// signature collects the parameters of a function of Wasm.
type signature struct {
	parameters []string
	// An import also has the arguments of its call, and the statements before it.
	arguments []string
	prelude   string
}

// add adds a parameter, and returns its name.
func (s *signature) add(core, argument string) string {
	if len(s.parameters) == 16 {
		panic("the generator does not support more than 16 parameters")
	}
	name := text("a%d", len(s.parameters))
	s.parameters = append(s.parameters, name+" "+core)
	s.arguments = append(s.arguments, argument)
	return name
}

// lower adds a value as arguments of an import.
func (s *signature) lower(t *wit.Type, value string) {
	switch shape(t) {
	case "scalar":
		core := scalars[t.Kind].core
		s.add(core, text("%s(%s)", core, value))
	case "string", "bytes", "list":
		span := text("s%d", len(s.parameters))
		s.prelude += text("%s := %s\n", span, toSpan(t, value))
		s.add("uint32", span+".Address")
		s.add("uint32", span+".Length")
	case "record":
		for _, field := range t.Fields {
			s.lower(field.Type, value+"."+exported(field.Name))
		}
	case "option":
		s.add("bool", value+" != nil")
		s.lower(payload(t), orZero(t, value))
	case "variant":
		s.add("uint32", text("uint32(%s.Case)", value))
		s.lower(payload(t), value+".Value")
	default:
		panic(unsupported(t))
	}
}

// lift adds the parameters in which an export gets a value, and returns an expression for the value.
func (s *signature) lift(t *wit.Type) string {
	switch shape(t) {
	case "scalar":
		return text("%s(%s)", goType(t), s.add(scalars[t.Kind].core, ""))
	case "string", "bytes", "list":
		return fromSpan(t, text("abi.Span{Address: %s, Length: %s}", s.add("uint32", ""), s.add("uint32", "")))
	case "record":
		return literal(t, func(index int) string { return s.lift(t.Fields[index].Type) })
	case "option":
		return optional(t, s.add("bool", ""), s.lift(payload(t)))
	}
	panic(unsupported(t))
}
