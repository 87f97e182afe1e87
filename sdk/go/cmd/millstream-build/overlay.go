// Changes two functions of the standard library for the build, through `go build -overlay`.
//
// On WASI, Go simulates a network in which each connection is refused. Most API clients make their own http.Transport,
// so replacing http.DefaultTransport is not enough.

package main

import (
	"encoding/json"
	"log"
	"os"
	"path/filepath"
	"strings"
)

// A patch puts a statement at the beginning of a function, and declarations at the end of its file.
type patch struct {
	path, file, function    string
	statement, declarations string
	// The consequence if the patch can't be applied.
	otherwise string
}

var patches = []patch{
	{
		path: "net/http", file: "roundtrip.go", function: "\nfunc (t *Transport) RoundTrip(req ",
		statement:    "if route == nil { return nil, &ProtocolError{`a plugin can't send requests while it starts`} }; return route.RoundTrip(req)",
		declarations: "\nvar route RoundTripper\n\nfunc (*Transport) RouteAll(to RoundTripper) { route = to }\n",
		otherwise:    "only clients that use http.DefaultTransport reach a host",
	},
	{
		path: "net", file: "net_fake.go", function: "\nfunc socket(",
		statement: "return nil, &AddrError{Err: `a plugin has no sockets: use net/http, or millstream/contract/tcp in a source or sink`}",
		otherwise: "net.Dial reports refused connections, although a plugin has no sockets",
	},
}

func (p patch) apply(source string) (patched string, fits bool) {
	before, function, hasFunction := strings.Cut(source, p.function)
	signature, body, hasBody := strings.Cut(function, "{\n")
	return before + p.function + signature + "{ " + p.statement + "\n" + body + p.declarations, hasFunction && hasBody
}

// writeOverlay writes the patched files, and returns the path of their list.
func writeOverlay(packages map[string]*goPackage) (string, error) {
	replacements := map[string]string{}
	for _, p := range patches {
		if packages[p.path] == nil {
			continue
		}
		original := filepath.Join(packages[p.path].Dir, p.file)
		source, err := os.ReadFile(original)
		patched, fits := p.apply(string(source))
		switch {
		case strings.Contains(original, "golang.org/toolchain@"):
			log.Printf("warning: %s: Go allows no overlay on a toolchain that it has downloaded, so install this version", p.otherwise)
		case err != nil || !fits:
			log.Printf("warning: %s: the SDK does not know %s of this version of Go", p.otherwise, p.path)
		default:
			replacements[original] = "build/overlay/" + p.file + ".txt"
			if err := write(replacements[original], patched); err != nil {
				return "", err
			}
		}
	}
	list, err := json.Marshal(map[string]any{"Replace": replacements})
	if err != nil {
		return "", err
	}
	const path = "build/overlay/files.json"
	return path, write(path, string(list))
}
