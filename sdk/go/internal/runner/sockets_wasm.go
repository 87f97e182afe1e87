//go:build millstream_sockets

// Connects the package net to the host. The build sets the tag only for plugins that open sockets, because the host
// expects a grant for a component that imports millstream:tcp.

package runner

import (
	"context"
	"net"
	"time"

	"millstream/internal/socket"
)

func init() {
	// The build adds this method to the package net, if it can.
	if patched, ok := any(&net.Dialer{}).(interface {
		RouteAll(func(context.Context, string, string, time.Time) (net.Conn, error))
	}); ok {
		patched.RouteAll(socket.Dial)
	}
}
