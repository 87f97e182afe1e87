// Decides what an error affects, and finds its line.

package guest

import (
	"context"
	"errors"
	"fmt"
	"path"
	"runtime"
	"runtime/debug"
	"strings"

	"millstream/contract"
)

// Rejected is the kind of errors that affect only their record.
const Rejected contract.Kind = "rejected"

// Refusal is the value of a panic that ends main with an error for the operator, who needs no line.
type Refusal struct{ Err error }

// Effect returns Retry, Stop, Stopping or Rejected.
func Effect(err error) contract.Kind {
	var kind contract.Kind
	if !errors.As(err, &kind) && errors.Is(err, context.DeadlineExceeded) {
		return contract.Retry
	}
	switch kind {
	case contract.Retry, contract.Unavailable, contract.TimedOut, contract.Closed:
		return contract.Retry
	case contract.Stop, contract.NotGranted, contract.Full, contract.TLS:
		return contract.Stop
	case contract.Stopping:
		return contract.Stopping
	}
	return Rejected
}

// As returns an error of this kind with the same text, or nil for nil.
func As(kind contract.Kind, err error) error {
	if err == nil {
		return nil
	}
	return &contract.Error{Kind: kind, Message: err.Error()}
}

// Guard runs a function, and returns its panic as an error with the line.
func Guard(function func() error) (err error) {
	defer func() {
		switch value := recover().(type) {
		case nil:
		case Refusal:
			err = value.Err
		case error:
			err = Errorf("panic: %w", value)
		default:
			err = Errorf("panic: %v", value)
		}
	}()
	return function()
}

// Errorf returns an error that begins with the innermost line of the author's module on the stack.
func Errorf(format string, arguments ...any) error {
	err := fmt.Errorf(format, arguments...)
	var counters [128]uintptr
	frames := runtime.CallersFrames(counters[:runtime.Callers(2, counters[:])])
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		name := frame.Function
		if strings.HasPrefix(name, "main.") || strings.HasPrefix(name, module+".") || strings.HasPrefix(name, module+"/") {
			file, isInModule := strings.CutPrefix(frame.File, module+"/")
			if !isInModule {
				file = path.Base(file)
			}
			return fmt.Errorf("%s:%d: %w", file, frame.Line, err)
		}
	}
	return err
}

var module = func() string {
	if build, ok := debug.ReadBuildInfo(); ok {
		return build.Main.Path
	}
	return "main"
}()

// NullKey returns the error for a nil key of a value, a timer or a window.
func NullKey() error {
	return Errorf("its key is null, and the plugin needs it to find its state: write records with a key")
}
