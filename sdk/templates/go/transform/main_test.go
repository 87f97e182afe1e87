// Run by `go test`.

package main

import (
	"slices"
	"testing"

	"millstream/plugintest"
)

func TestFiltersAndMasks(t *testing.T) {
	host := plugintest.New(t, main, `{"contains": "error", "mask": "hunter2"}`)
	result := host.Transform(plugintest.Text("a", "error: hunter2"), plugintest.Text("b", "all is well"))
	if want := []string{"error: ***"}; !slices.Equal(result.Values(), want) {
		t.Errorf("got %q, want %q (rejected: %v, error: %v)", result.Values(), want, result.Rejected, result.Err)
	}
}
