// Parses the text of one WIT package.

package wit

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var token = regexp.MustCompile(`//.*|->|\d+\.\d+\.\d+|%?[\w-]+|\S`)

type parser struct {
	tokens     []string
	interfaces []*Interface
	current    *Interface
}

func parse(source string) (interfaces []*Interface, err error) {
	p := parser{tokens: slices.DeleteFunc(token.FindAllString(source, -1), func(token string) bool {
		return strings.HasPrefix(token, "//") && !strings.HasPrefix(token, "///")
	})}
	defer func() {
		if problem := recover(); problem != nil {
			err = fmt.Errorf("%v before %q", problem, p.tokens[:min(5, len(p.tokens))])
		}
	}()
	p.doc()
	p.expect("package")
	name := p.next() + p.next() + p.next()
	p.expect("@")
	version := p.next()
	p.expect(";")
	var exports []string
	for len(p.tokens) > 0 {
		doc := p.doc()
		if p.accept("world") {
			for !p.accept("}") {
				if p.next() == "export" {
					exports = append(exports, p.next())
				}
			}
			continue
		}
		p.expect("interface")
		p.current = &Interface{Name: p.next(), Package: name, Version: version, Doc: doc}
		p.interfaces = append(p.interfaces, p.current)
		p.items(nil)
	}
	for _, parsed := range p.interfaces {
		parsed.IsExport = slices.Contains(exports, parsed.Name)
	}
	return p.interfaces, nil
}

// items reads the body of an interface or of a resource.
func (p *parser) items(resource *Type) {
	p.expect("{")
	for !p.accept("}") {
		doc := p.doc()
		switch word := p.next(); word {
		case "use":
			p.use()
		case "record", "variant", "enum", "resource":
			defined := &Type{Kind: word, Name: p.next(), Doc: doc}
			p.current.Types = append(p.current.Types, defined)
			if word == "resource" {
				p.items(defined)
			} else {
				defined.Fields = p.fields("{", "}")
			}
		default:
			p.expect(":")
			p.expect("func")
			function := Function{word, doc, resource, p.fields("(", ")"), &Type{Kind: "_"}}
			if p.accept("->") {
				function.Result = p.reference()
			}
			p.expect(";")
			p.current.Functions = append(p.current.Functions, function)
		}
	}
}

// use copies types from an earlier interface, with the definitions that they need.
func (p *parser) use() {
	name := p.next()
	from := p.interfaces[slices.IndexFunc(p.interfaces, func(i *Interface) bool { return i.Name == name })]
	p.expect(".")
	for _, used := range p.fields("{", "}") {
		p.adopt(from.defined(used.Name))
	}
	p.expect(";")
}

func (p *parser) adopt(t *Type) {
	for _, field := range t.Fields {
		p.adopt(field.Type)
	}
	if t.Name != "" && !slices.Contains(p.current.Types, t) {
		p.current.Types = append(p.current.Types, t)
	}
}

func (p *parser) fields(opening, closing string) (fields []Field) {
	p.expect(opening)
	for !p.accept(closing) {
		field := Field{Doc: p.doc(), Name: p.next(), Type: &Type{Kind: "_"}}
		if p.accept(":") {
			field.Type = p.reference()
		} else if p.accept("(") {
			field.Type = p.reference()
			p.expect(")")
		}
		fields = append(fields, field)
		p.accept(",")
	}
	return fields
}

func (p *parser) reference() *Type {
	t := &Type{Kind: p.next()}
	switch t.Kind {
	case "_", "bool", "u8", "u16", "u32", "u64", "s64", "f64", "string":
		return t
	case "option":
		t.Fields = []Field{{Type: &Type{Kind: "_"}}}
	case "list", "result", "tuple":
	default:
		return p.current.defined(t.Kind)
	}
	p.expect("<")
	for !p.accept(">") {
		t.Fields = append(t.Fields, Field{Type: p.reference()})
		p.accept(",")
	}
	return t
}

func (i *Interface) defined(name string) *Type {
	for _, t := range i.Types {
		if t.Name == name {
			return t
		}
	}
	panic("unknown type " + name)
}

// doc returns the documentation at this place as a comment of Go.
func (p *parser) doc() (comment string) {
	for strings.HasPrefix(p.tokens[0], "///") {
		comment += p.next()[1:] + "\n"
	}
	return comment
}

func (p *parser) next() string {
	first := p.tokens[0]
	p.tokens = p.tokens[1:]
	return strings.TrimPrefix(first, "%")
}

func (p *parser) accept(token string) bool {
	found := p.tokens[0] == token
	if found {
		p.next()
	}
	return found
}

func (p *parser) expect(token string) {
	if !p.accept(token) {
		panic("expected " + token)
	}
}
