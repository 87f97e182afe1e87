// The plugin my-plugin writes a summary of each poll.
package main

import (
	"errors"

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

// Summary describes the values of a poll.
type Summary struct {
	Records int `json:"records"`
	Bytes   int `json:"bytes"`
	Longest int `json:"longest"`
}

func main() {
	config := millstream.Config(Config{})

	// The SDK polls, and commits after each call. sink.Each takes a function of one record instead.
	sink.Batches(config.AtMost, func(records []*millstream.Record) error {
		summary := Summary{Records: len(records)}
		for _, r := range records {
			summary.Bytes += len(r.Value)
			summary.Longest = max(summary.Longest, len(r.Value))
		}
		millstream.Count("records", len(records))
		var message millstream.Message
		if err := message.SetJSON(summary); err != nil {
			return err
		}
		return sink.Send(message)
	})
}
