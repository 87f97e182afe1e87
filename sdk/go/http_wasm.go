//go:build millstream_http

// Connects net/http to the host. The build sets the tag only for plugins that import net/http, which is large.

package millstream

import (
	"net/http"

	"millstream/internal/transport"
)

func init() {
	// The build adds this method to net/http, if it can.
	if patched, ok := http.DefaultTransport.(interface{ RouteAll(http.RoundTripper) }); ok {
		patched.RouteAll(transport.Transport{})
	} else {
		http.DefaultTransport = transport.Transport{}
	}
}
