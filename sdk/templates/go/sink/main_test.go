// Run by `go test`.

package main

import (
	"slices"
	"testing"

	"millstream/plugintest"
)

func TestSumsUpAPoll(t *testing.T) {
	host := plugintest.New(t, main, `{"at_most": 10}`)
	result := host.Consume(plugintest.Text("a", "x"), plugintest.Text("b", "xyz"))
	if want := []string{`{"records":2,"bytes":4,"longest":3}`}; !slices.Equal(result.Values(), want) {
		t.Errorf("got %q, want %q (rejected: %v, error: %v)", result.Values(), want, result.Rejected, result.Err)
	}
}
