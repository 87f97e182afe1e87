// Checks which code gets sockets.

package main

import (
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyCodeThatDialsOpensSockets(t *testing.T) {
	for code, want := range map[string]bool{
		`var c, _ = net.Dial("tcp", "db:1")`:                               true,
		`var d tls.Dialer`:                                                 true,
		`var ip = net.ParseIP("::1") // no net.Dial`:                       false,
		`var t = http.Transport{DialContext: (&net.Dialer{}).DialContext}`: false,
	} {
		listed := &goPackage{Dir: t.TempDir(), GoFiles: []string{"a.go"}, Imports: []string{"net"}}
		if err := os.WriteFile(filepath.Join(listed.Dir, "a.go"), []byte("package a\n"+code), 0o666); err != nil {
			t.Fatal(err)
		}
		if got := findDialer(map[string]*goPackage{"a": listed}) == "a"; got != want {
			t.Errorf("%s: got %v", code, got)
		}
	}
}
