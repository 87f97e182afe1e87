// Finds the main function. Go itself does not call it in a library.

package guest

import _ "unsafe" // for go:linkname

//go:linkname pluginMain main.main
func pluginMain()

func init() { Main = pluginMain }
