// Checks that the patches fit the installed version of Go.

package main

import (
	gobuild "go/build"
	"go/format"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestThePatchesFit(t *testing.T) {
	for _, p := range slices.Concat(patches, socketPatches) {
		source, err := os.ReadFile(filepath.Join(gobuild.Default.GOROOT, "src", p.path, p.file))
		if err != nil {
			t.Fatal(err)
		}
		patched, fits := p.apply(string(source))
		if _, err := format.Source([]byte(patched)); err != nil || !fits {
			t.Errorf("%s: fits: %v, error: %v", p.file, fits, err)
		}
	}
}
