// Run by `go test`.

package main

import (
	"slices"
	"testing"

	"millstream/plugintest"
)

func TestCountsEachKey(t *testing.T) {
	host := plugintest.New(t, main, `null`)
	result := host.Transform(plugintest.Text("a", "x"), plugintest.Text("b", "x"), plugintest.Text("a", "x"))
	if want := []string{"1", "1", "2"}; !slices.Equal(result.Values(), want) {
		t.Errorf("got %q, want %q (rejected: %v, error: %v)", result.Values(), want, result.Rejected, result.Err)
	}
}
