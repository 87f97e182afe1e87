// Package source makes the plugin a source, which produces records.
package source

import (
	"time"

	"millstream"
	"millstream/contract/positions"
	"millstream/contract/producer"
	"millstream/internal/codec"
	"millstream/internal/guest"
	"millstream/internal/runner"
)

// Run sets the function that does the source's work. Call it in main.
//
// The function returns nil when the work is done. It passes on the errors of this package, one of which says that the
// plugin was told to stop.
func Run(function func() error) { guest.SetHandler(function) }

// Load returns the position that was saved last, or the zero value.
func Load[P any]() (position P, err error) {
	text, err := positions.Load()
	if len(text) == 0 {
		return position, err
	}
	if err := codec.Decode(text, &position); err != nil {
		return position, millstream.Stop("the saved position can't be read: %v", err)
	}
	return position, nil
}

// Save writes a position as JSON, in one commit with these messages and those that were sent before.
func Save[P any](position P, messages ...millstream.Message) error {
	text, err := codec.Encode(&position)
	if err != nil {
		return guest.Errorf("the position can't be written as JSON: %w", err)
	}
	if err := Send(messages...); err != nil {
		return err
	}
	return positions.Save(text)
}

// Send queues all messages, or none.
func Send(messages ...millstream.Message) error { return runner.Send(messages) }

// Flush writes the queued messages of a source without positions.
func Flush() error { return producer.Flush() }

// Sleep waits. Unlike [time.Sleep], it ends with an error when the plugin is told to stop.
func Sleep(duration time.Duration) error { return runner.Sleep(duration) }
