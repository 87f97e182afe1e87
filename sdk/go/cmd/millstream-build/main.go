// Millstream-build compiles the plugin in the current directory to build/module.core.wasm, and writes its world to wit/.
// `millstream plugin build` runs it, and makes a component of the two.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
)

const module = "build/module.core.wasm"

// A goPackage is an entry of `go list`.
type goPackage struct {
	ImportPath, Dir string
	// CgoFiles are listed only while cgo is enabled.
	CgoFiles         []string
	GoFiles, Imports []string
	Standard         bool
}

func main() {
	log.SetFlags(0)
	tags := flag.String("tags", "", "more build tags, separated by commas")
	var sockets *bool
	flag.BoolFunc("sockets", "whether the plugin opens sockets, if the build guesses wrong", func(text string) error {
		value, err := strconv.ParseBool(text)
		sockets = &value
		return err
	})
	flag.Parse()
	if err := build(*tags, sockets); err != nil {
		log.Fatal(err)
	}
}

func build(tags string, sockets *bool) error {
	packages, err := dependencies(tags, "CGO_ENABLED=0")
	if err != nil {
		return err
	}
	// A plugin has no files with time zones.
	tags += ",timetzdata"
	if packages["net/http"] != nil {
		tags += ",millstream_http"
	}
	wanted := patches
	importsTCP := hasSockets(packages, sockets)
	if importsTCP {
		tags += ",millstream_sockets"
		wanted = slices.Concat(patches, socketPatches)
	}
	overlay, err := writeOverlay(packages, wanted)
	if err != nil {
		return err
	}
	linker := "-ldflags=-s -w -checklinkname=0"
	// A profile needs the names of functions.
	if os.Getenv("MILLSTREAM_PROFILE") != "" {
		linker = "-ldflags=-w -checklinkname=0"
	}
	_, err = runGo("CGO_ENABLED=0", "build", "-buildmode=c-shared", "-trimpath", "-buildvcs=false", "-tags="+tags,
		"-overlay="+overlay, linker, "-o", module, ".")
	if err != nil {
		return errors.Join(err, explainCgo(tags))
	}
	if importsTCP && sockets == nil {
		if err := markAsGuess(module); err != nil {
			return err
		}
	}
	return errors.Join(shortenJumps(module), writeWorld(packages))
}

// dependencies returns all packages of the plugin by their paths. It leaves their errors to the compiler.
func dependencies(tags, cgo string) (map[string]*goPackage, error) {
	listed, err := runGo(cgo, "list", "-e", "-deps", "-tags="+tags, "-json=ImportPath,Dir,CgoFiles,GoFiles,Imports,Standard", ".")
	packages := map[string]*goPackage{}
	for decoder := json.NewDecoder(bytes.NewReader(listed)); err == nil && decoder.More(); {
		var next goPackage
		err = decoder.Decode(&next)
		packages[next.ImportPath] = &next
	}
	return packages, err
}

// explainCgo names the packages with code in C. The compiler only says that their functions are undefined.
func explainCgo(tags string) error {
	packages, err := dependencies(tags, "CGO_ENABLED=1")
	for path, listed := range packages {
		if len(listed.CgoFiles) > 0 && !listed.Standard {
			err = errors.Join(err, fmt.Errorf("%s uses cgo, which Go does not have for Wasm: use a package in pure Go", path))
		}
	}
	return err
}

func runGo(cgo string, arguments ...string) ([]byte, error) {
	command := exec.Command("go", arguments...)
	command.Env = append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm", cgo)
	command.Stderr = os.Stderr
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w", arguments[0], err)
	}
	return output, nil
}

// write leaves a file alone that has this text, so that programs that watch the project see no change.
func write(path, text string) error {
	if old, err := os.ReadFile(path); err == nil && string(old) == text {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), 0o666)
}
