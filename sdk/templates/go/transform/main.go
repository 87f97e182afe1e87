// The plugin my-plugin keeps the records whose value contains a text, and masks another text in them.
package main

import (
	"errors"
	"strings"

	"millstream"
	"millstream/transform"
)

// Config is the pipeline's `config:`.
type Config struct {
	Contains string  `json:"contains"`
	Mask     *string `json:"mask"`
}

// Validate refuses a configuration with a reason, which `plugin deploy` shows.
func (c Config) Validate() error {
	if c.Contains == "" || c.Mask != nil && *c.Mask == "" {
		return errors.New("`contains` and `mask` must be texts that are not empty")
	}
	return nil
}

func main() {
	config := millstream.Config(Config{})
	millstream.Infof("keeps what contains %s", config.Contains)

	// An error rejects the record. A record without outputs is dropped.
	transform.Each(func(r *millstream.Record) ([]millstream.Message, error) {
		text, err := r.Text()
		if err != nil || !strings.Contains(text, config.Contains) {
			return nil, err
		}
		if config.Mask != nil {
			r.Value = []byte(strings.ReplaceAll(text, *config.Mask, "***"))
		}
		return r.Keep()
	})
}
