// The plugin my-plugin writes a summary of each record.
package main

import (
	"errors"
	"fmt"

	"millstream"
	"millstream/sink"
)

// Config is the pipeline's `config:`.
type Config struct {
	AtMost int `json:"at_most"`
}

// Validate refuses a configuration with a reason, which `plugin deploy` shows.
func (c Config) Validate() error {
	if c.AtMost < 1 {
		return errors.New("`at_most` must be a number, 1 or more")
	}
	return nil
}

// Summary describes a record.
type Summary struct {
	Bytes   int `json:"bytes"`
	Attempt int `json:"attempt"`
}

func main() {
	config := millstream.Config(Config{})

	// Returning no error acknowledges the record. A failed call, or millstream.RetryAfter, repeats only this record.
	// While a record waits for a server, those with other keys run. A sink without `to:` calls sink.Each instead.
	sink.Forward(func(r *millstream.Record) ([]millstream.Message, error) {
		if len(r.Value) > config.AtMost {
			// Any other error rejects the record, and the pipeline's `on_error` applies.
			return nil, fmt.Errorf("the value has %d bytes, and the limit is %d", len(r.Value), config.AtMost)
		}
		millstream.Count("records", 1)
		return r.WithJSON(Summary{Bytes: len(r.Value), Attempt: r.Attempt()})
	})
}
