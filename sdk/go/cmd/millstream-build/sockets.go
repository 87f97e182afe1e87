// Decides whether a plugin opens sockets. Its imports don't tell: net/http and many small libraries import net, too.

package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// hasSockets returns true if the plugin is to import millstream:tcp. The author may have chosen that.
func hasSockets(packages map[string]*goPackage, chosen *bool) bool {
	if packages["millstream/contract/run"] == nil {
		return false
	}
	if chosen != nil {
		return *chosen
	}
	dialer := findDialer(packages)
	if dialer != "" {
		log.Printf("note: %s opens sockets, which need a tcp grant. If that code never runs, "+
			"you can add \"-sockets=false\" to the command in plugin.toml", dialer)
	}
	return dialer != ""
}

// markAsGuess adds an empty data file to a module. The host then runs it without a tcp grant, as it did before the SDK
// had sockets.
func markAsGuess(path string) error {
	const name = "millstream:file:.millstream/guessed-tcp"
	module, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	// A custom section has the id 0, its size, and the size of its name. Sizes below 128 take one byte.
	module = append(module, 0, byte(1+len(name)), byte(len(name)))
	return os.WriteFile(path, append(module, name...), 0o666)
}

// findDialer returns the path of a package that opens sockets, or "".
func findDialer(packages map[string]*goPackage) string {
	for _, path := range slices.Sorted(maps.Keys(packages)) {
		listed := packages[path]
		isOurs := listed.Standard || strings.HasPrefix(path, "millstream/")
		if !isOurs && (slices.Contains(listed.Imports, "net") || slices.Contains(listed.Imports, "crypto/tls")) && dials(listed) {
			return path
		}
	}
	return ""
}

// dials returns true if a package names a way to dial. Beside an http.Transport, that is taken for a setting of the
// transport, which the host ignores.
func dials(listed *goPackage) bool {
	hasDial, hasTransport := false, false
	for _, name := range listed.GoFiles {
		// The compiler reports the errors.
		file, _ := parser.ParseFile(token.NewFileSet(), filepath.Join(listed.Dir, name), nil, parser.SkipObjectResolution)
		if file == nil {
			continue
		}
		for node := range ast.Preorder(file) {
			if selector, ok := node.(*ast.SelectorExpr); ok {
				if owner, ok := selector.X.(*ast.Ident); ok {
					used := owner.Name + "." + selector.Sel.Name
					hasDial = hasDial || strings.HasPrefix(used, "net.Dial") || strings.HasPrefix(used, "tls.Dial")
					hasTransport = hasTransport || used == "http.Transport"
				}
			}
		}
	}
	return hasDial && !hasTransport
}
