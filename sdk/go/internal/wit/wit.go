// Package wit reads the contract. It knows only the part of the WIT language that the contract uses.
package wit

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Folders are the packages of the contract that the SDK binds. The first is millstream:plugin.
var Folders = []string{
	"0.2", "0.3", "0.4", "0.5/connector", "0.5/schemas", "0.5/tcp", "0.6/calls", "0.6/copies", "0.6/plan",
	"0.7/cleanup", "0.8/queue",
}

// The SDK uses transform-batch instead of transform. Each interface has a copy of the types that it uses.
var unbound = []string{"transform", "types"}

// Interface is an interface of the contract.
type Interface struct {
	Name, Package, Version string
	Doc                    string
	IsExport               bool
	Types                  []*Type
	Functions              []Function
}

// Type is a primitive, a generic type with its arguments, or a definition.
type Type struct {
	// Kind is a keyword, such as "u32", "list" or "record", or "_" for no value.
	Kind string
	// Name is set for definitions.
	Name string
	Doc  string
	// Fields are the fields, cases or arguments. Options and results have two cases, like a variant.
	Fields []Field
}

// Field is a field, a case or a parameter.
type Field struct {
	Name, Doc string
	Type      *Type
}

// Function is a function, or a method if it has a resource.
type Function struct {
	Name, Doc  string
	Resource   *Type
	Parameters []Field
	Result     *Type
}

// ID returns the name under which components import or export the interface.
func (i *Interface) ID() string { return i.Package + "/" + i.Name + "@" + i.Version }

// GoPackage returns the name of the interface's package below millstream/contract.
func (i *Interface) GoPackage() string {
	if i.Package == "millstream:state" && i.Name == "timers" {
		return "statetimers"
	}
	return strings.ReplaceAll(i.Name, "-", "")
}

// Source returns the text of all files in a folder of the contract, with the declaration of their package first.
func Source(folder string) (string, error) {
	files, err := os.ReadDir(folder)
	if err != nil {
		return "", err
	}
	source := ""
	for _, file := range files {
		if filepath.Ext(file.Name()) != ".wit" {
			continue
		}
		text, err := os.ReadFile(filepath.Join(folder, file.Name()))
		if err != nil {
			return "", err
		}
		if strings.Contains("\n"+string(text), "\npackage ") {
			source = string(text) + "\n" + source
		} else {
			source += string(text) + "\n"
		}
	}
	return source, nil
}

// Read returns the interfaces that the SDK binds, from the contract in this directory.
func Read(directory string) ([]*Interface, error) {
	var all []*Interface
	for _, folder := range Folders {
		source, err := Source(filepath.Join(directory, folder))
		if err != nil {
			return nil, err
		}
		interfaces, err := parse(source)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", folder, err)
		}
		all = append(all, interfaces...)
	}
	return slices.DeleteFunc(all, func(i *Interface) bool { return slices.Contains(unbound, i.Name) }), nil
}
