// The job of the benchmark: parses JSON, adds a field, and writes it.
package main

import (
	"millstream"
	"millstream/transform"
)

func main() {
	transform.Each(func(r *millstream.Record) ([]millstream.Message, error) {
		var value map[string]any
		if err := r.JSON(&value); err != nil {
			return nil, err
		}
		value["seen"] = true
		return r.WithJSON(value)
	})
}
