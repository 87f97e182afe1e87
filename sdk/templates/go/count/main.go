// The plugin my-plugin counts the records of each key. The counts are state, which survives restarts.
package main

import (
	"millstream"
	"millstream/state"
	"millstream/transform"
)

func main() {
	counts := state.Open[int]("counts")

	transform.Each(func(r *millstream.Record) ([]millstream.Message, error) {
		count, err := counts.Update(r, r.Key, func(count int) int { return count + 1 })
		if err != nil {
			return nil, err
		}
		return r.WithJSON(count)
	})
}
