// The plugin my-plugin sends numbered records, one every so often, and continues where it was.
package main

import (
	"fmt"
	"math"
	"time"

	"millstream"
	"millstream/source"
)

// Config is the pipeline's `config:`.
type Config struct {
	Text    string `json:"text" millstream:"required"`
	EveryMs uint32 `json:"every_ms" millstream:"required"`
	Last    uint64 `json:"last"`
}

func main() {
	config := millstream.Config(Config{Last: math.MaxUint64})

	source.Run(func() error {
		number, err := source.Load[uint64]()
		for err == nil && number < config.Last {
			number++
			message := millstream.Message{Value: fmt.Appendf(nil, "%s %d", config.Text, number)}
			// The position and the message are one commit.
			if err := source.Save(number, message); err != nil {
				return err
			}
			err = source.Sleep(time.Duration(config.EveryMs) * time.Millisecond)
		}
		return err
	})
}
