// Derives the plugin's world from the packages that it imports.

package main

import (
	"errors"
	"path/filepath"
	"strings"

	"millstream/internal/wit"
)

// writeWorld writes the world `plugin`. It offers all imports: the component gets only those that the linker has kept.
func writeWorld(packages map[string]*goPackage) error {
	if (packages["millstream/contract/transformbatch"] == nil) == (packages["millstream/contract/run"] == nil) {
		return errors.New("a plugin has one role: import either millstream/transform, or millstream/source or millstream/sink")
	}
	contract := filepath.Join(packages["millstream/contract"].Dir, "../wit")
	interfaces, err := wit.Read(contract)
	if err != nil {
		return err
	}
	world := "// Each build writes this folder.\npackage local:plugin;\n\nworld plugin {\n"
	for _, i := range interfaces {
		if !i.IsExport {
			world += "    import " + i.ID() + ";\n"
		} else if packages["millstream/contract/"+i.GoPackage()] != nil {
			world += "    export " + i.ID() + ";\n"
		}
	}
	for _, folder := range wit.Folders {
		source, err := wit.Source(filepath.Join(contract, folder))
		if err != nil {
			return err
		}
		if err := write("wit/deps/"+strings.ReplaceAll(folder, "/", "-")+".wit", source); err != nil {
			return err
		}
	}
	return write("wit/plugin.wit", world+"}\n")
}
