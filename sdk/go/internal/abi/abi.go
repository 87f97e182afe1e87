// Package abi moves values between Go and the canonical ABI of components, for the generated bindings.
package abi

import (
	"errors"
	"reflect"
	"runtime"
	"strings"
	"unicode/utf8"
	"unsafe"

	"millstream/contract"
)

// IsWasm is false under `go test`.
const IsWasm = runtime.GOARCH == "wasm"

// Span is a string or a list in memory.
type Span struct{ Address, Length uint32 }

// Call keeps the memory that the host reads from the garbage collector.
type Call struct{ kept []unsafe.Pointer }

var (
	// The number of calls whose values from the host are not copied yet. Wasm has one thread.
	openCalls int
	// The host reads the result of an export after it has returned.
	lastExport Call
)

// Begin starts a call of an import.
func Begin() *Call {
	openCalls++
	return &Call{}
}

// BeginExport starts a call of an export.
func BeginExport() *Call {
	openCalls++
	lastExport = Call{}
	return &lastExport
}

// End frees the memory that the host has written.
func (c *Call) End() {
	runtime.KeepAlive(c.kept)
	if openCalls--; openCalls == 0 {
		release()
	}
}

// Allocate returns the address of zeroed memory with any alignment.
func (c *Call) Allocate(size uint32) uint32 {
	return c.keep(unsafe.Pointer(&make([]uint64, size/8+1)[0]))
}

// keep also makes the memory escape to the heap, where it never moves.
func (c *Call) keep(pointer unsafe.Pointer) uint32 {
	c.kept = append(c.kept, pointer)
	return uint32(uintptr(pointer))
}

// At returns a pointer to the value at an address.
func At[T any](address uint32) *T { return (*T)(unsafe.Add(nil, address)) }

// StoreBytes lends bytes to the host.
func (c *Call) StoreBytes(bytes []byte) Span {
	return Span{c.keep(unsafe.Pointer(unsafe.SliceData(bytes))), uint32(len(bytes))}
}

// StoreString lends a string to the host. It replaces bytes that are not UTF-8, at which the host would trap.
func (c *Call) StoreString(text string) Span {
	if !utf8.ValidString(text) {
		text = strings.ToValidUTF8(text, "\uFFFD")
	}
	return Span{c.keep(unsafe.Pointer(unsafe.StringData(text))), uint32(len(text))}
}

// StoreList writes a list whose elements have this size.
func StoreList[T any](c *Call, list []T, size uint32, store func(uint32, T)) Span {
	address := c.Allocate(size * uint32(len(list)))
	for index, element := range list {
		store(address+uint32(index)*size, element)
	}
	return Span{address, uint32(len(list))}
}

// StoreError writes an error as the first of these cases that it is, or else as the last.
func (c *Call) StoreError(address uint32, err error, cases ...contract.Kind) {
	index := 0
	for index < len(cases)-1 && !errors.Is(err, cases[index]) {
		index++
	}
	*At[byte](address) = byte(index)
	*At[Span](address + 4) = c.StoreString(err.Error())
}

// LoadBytes returns a copy, which is never nil.
func LoadBytes(span Span) []byte {
	return append([]byte{}, unsafe.Slice(At[byte](span.Address), span.Length)...)
}

// LoadString returns a copy.
func LoadString(span Span) string { return string(unsafe.Slice(At[byte](span.Address), span.Length)) }

// LoadList reads a list whose elements have this size.
func LoadList[T any](span Span, size uint32, load func(uint32) T) []T {
	list := make([]T, span.Length)
	for index := range span.Length {
		list[index] = load(span.Address + index*size)
	}
	return list
}

// LoadError reads an error that has these cases.
func LoadError(address uint32, cases ...contract.Kind) error {
	kind := cases[*At[byte](address)]
	if kind == contract.Stopping {
		return &contract.Error{Kind: kind, Message: "the plugin was told to stop"}
	}
	return &contract.Error{Kind: kind, Message: LoadString(*At[Span](address + 4))}
}

// Some returns a pointer to a copy.
func Some[T any](value T) *T { return &value }

// If returns the zero value unless the condition holds.
func If[T any](condition bool, load func() T) (value T) {
	if condition {
		return load()
	}
	return value
}

// OrZero returns the zero value for nil.
func OrZero[T any](option *T) (value T) {
	if option != nil {
		return *option
	}
	return value
}

// Faked returns the function that stands in for the host, and panics if there is none.
func Faked[F any](function F, name string) F {
	if reflect.ValueOf(function).IsNil() {
		panic("there is no host outside of Millstream: use the package millstream/plugintest, or set " + name)
	}
	return function
}
