// Run by `go test`.

package main

import (
	"slices"
	"testing"

	"millstream/plugintest"
)

func TestSumsUpEachRecordAndRejectsOneThatIsTooLong(t *testing.T) {
	host := plugintest.New(t, main, `{"at_most": 3}`)
	result := host.Consume(plugintest.Text("a", "too long"), plugintest.Text("b", "xyz"))
	if want := []string{`{"bytes":3,"attempt":1}`}; !slices.Equal(result.Values(), want) || len(result.Rejected) != 1 {
		t.Errorf("got %q, want %q (rejected: %v, error: %v)", result.Values(), want, result.Rejected, result.Err)
	}
}
