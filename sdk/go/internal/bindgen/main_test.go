// Compares the bindings with the contract.

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestTheBindingsAreThoseOfTheContract(t *testing.T) {
	files, err := generate("../../wit")
	if err != nil {
		t.Fatal(err)
	}
	for path, code := range files {
		if kept, _ := os.ReadFile("../../contract/" + path); !bytes.Equal(kept, code) {
			t.Errorf("contract/%s is out of date: run `go generate ./contract` in sdk/go", path)
		}
	}
	if kept, _ := filepath.Glob("../../contract/*/*.go"); len(kept) != len(files) {
		t.Errorf("%d files for %d interfaces", len(kept), len(files))
	}
}
