// The job of the profiler's test: hot does twenty times the work of cold.
package main

import (
	"millstream"
	"millstream/transform"
)

//go:noinline
func hot(state int) int {
	for round := range 20_000 {
		state = (state*31 + round) % 65_521
	}
	return state
}

//go:noinline
func cold(state int) int {
	for round := range 1000 {
		state = (state*37 + round) % 65_521
	}
	return state
}

func main() {
	transform.Each(func(r *millstream.Record) ([]millstream.Message, error) {
		return r.WithJSON(cold(hot(len(r.Value))))
	})
}
