// Package millstream is the SDK for Millstream plugins in Go.
//
//	func main() {
//		transform.Each(func(r *millstream.Record) ([]millstream.Message, error) {
//			return r.WithValue(bytes.ToUpper(r.Value))
//		})
//	}
//
// The main function runs once in each instance, and returns. It reads the [Config], opens stores, and gives the plugin's
// function to one of the packages transform, sink and source. A panic in it refuses the configuration.
//
// An error or a panic for one record rejects that record, and rolls back its changes of state. [Retry] and [Stop] affect
// the whole batch.
package millstream

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"millstream/contract"
	"millstream/internal/codec"
	"millstream/internal/guest"
	"millstream/internal/task"
)

// Config returns the pipeline's `config:`, read as JSON over these defaults. Call it in main.
//
// It refuses the configuration if a key is unknown or has the wrong type, if a field with the tag `millstream:"required"`
// is missing, or if the type has a method `Validate() error` that fails.
func Config[C any](defaults C) C {
	guest.RequireMain("read the configuration")
	guest.Instance.IsConfigRead = true
	if err := codec.DecodeConfig(guest.Instance.Config, &defaults); err != nil {
		panic(guest.Refusal{Err: err})
	}
	return defaults
}

// Duration is a time like "500ms", "5m" or "7d" in a configuration.
type Duration struct{ time.Duration }

// UnmarshalText reads a number of days, or a text for [time.ParseDuration].
func (d *Duration) UnmarshalText(text []byte) (err error) {
	digits, hasDays := strings.CutSuffix(string(text), "d")
	if days, err := strconv.ParseUint(digits, 10, 16); hasDays && err == nil {
		d.Duration = time.Duration(days) * 24 * time.Hour
		return nil
	}
	if d.Duration, err = time.ParseDuration(string(text)); err != nil || d.Duration < 0 {
		return fmt.Errorf("%q is not a time like 500ms, 30s, 5m, 12h or 7d", text)
	}
	return nil
}

// Reject returns an error that rejects the record, also after a failed call. It begins with the caller's line.
func Reject(format string, arguments ...any) error {
	return guest.As(guest.Rejected, guest.Errorf(format, arguments...))
}

// CallError is in the error of a call for the record of a sink, if a response is why the call has failed. Find it with
// [errors.As].
type CallError = task.CallError

// RetryAfter is [Retry] for the record of a sink, with the time until its next attempt.
func RetryAfter(delay time.Duration, format string, arguments ...any) error {
	return &task.Later{Err: Retry(format, arguments...), AfterMs: uint64(max(delay.Milliseconds(), 0))}
}

// Retry returns an error after which the host repeats the record of a sink, or else the batch or the run.
func Retry(format string, arguments ...any) error {
	return guest.As(contract.Retry, fmt.Errorf(format, arguments...))
}

// Stop returns an error that stops the stage, source or sink until an operator resumes it.
func Stop(format string, arguments ...any) error {
	return guest.As(contract.Stop, fmt.Errorf(format, arguments...))
}
