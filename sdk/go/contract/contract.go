// Package contract has the errors of the host. The packages below it are the host's interfaces, generated from WIT.
// A component imports only the functions that its code can reach.
//
// An option is a pointer, or a slice that may be nil. A result is a value and an error:
//
//	schema, err := schemas.ByID(7)
//	if errors.Is(err, contract.NotFound) { ... }
package contract

//go:generate go run ../internal/bindgen

// Kind is a case of the contract's errors. Test for it with [errors.Is].
type Kind string

// The cases of all interfaces. The WIT file of an interface says what they mean there.
const (
	Closed      Kind = "closed"
	Exists      Kind = "exists"
	Full        Kind = "full"
	Invalid     Kind = "invalid"
	NotFound    Kind = "not-found"
	NotGranted  Kind = "not-granted"
	NotOwned    Kind = "not-owned"
	Retry       Kind = "retry"
	Stop        Kind = "stop"
	Stopping    Kind = "stopping"
	TimedOut    Kind = "timed-out"
	TLS         Kind = "tls"
	Unavailable Kind = "unavailable"
)

func (k Kind) Error() string { return string(k) }

// Error is an error that crosses the contract.
type Error struct {
	Kind    Kind
	Message string
}

func (e *Error) Error() string { return e.Message }

// Unwrap returns the kind.
func (e *Error) Unwrap() error { return e.Kind }

// Result is a result in a field of a record.
type Result[T any] struct {
	Value T
	Err   error
}
