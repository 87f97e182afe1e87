// Run by `go test`.

package main

import (
	"slices"
	"testing"

	"millstream/plugintest"
)

func TestContinuesAtItsPosition(t *testing.T) {
	host := plugintest.New(t, main, `{"text": "tick", "every_ms": 1000}`)
	host.Position = "3"
	result := host.Produce(2)
	if want := []string{"tick 4", "tick 5"}; !slices.Equal(result.Values(), want) {
		t.Errorf("got %q, want %q (rejected: %v, error: %v)", result.Values(), want, result.Rejected, result.Err)
	}
}
