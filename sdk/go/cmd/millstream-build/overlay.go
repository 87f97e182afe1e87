// Changes some functions of the standard library for the build, through `go build -overlay`.
//
// On WASI, Go simulates a network in which each connection is refused. Most API clients make their own http.Transport,
// so replacing http.DefaultTransport is not enough.

package main

import (
	"cmp"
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
		statement: "return nil, &AddrError{Err: `a plugin has no sockets, except for net.Dial and net.Dialer in a source or sink: " +
			"if this is such a call, add \"-sockets\" to the command in plugin.toml`}",
		otherwise: "net.Dial reports refused connections in a plugin without sockets",
	},
}

const (
	noTLS = "crypto/tls knows no certificate authorities, and fails with a tls:// grant"
	// A handshake of crypto/tls itself sets the version.
	ifHostTLS = "if err := c.Handshake(); err != nil { return 0, err }; if c.vers == 0 "
)

// socketPatches are only for plugins that open sockets.
var socketPatches = []patch{
	{
		path: "net", file: "dial.go", function: "\nfunc (d *Dialer) DialContext(ctx ",
		statement: "if route != nil { return route(ctx, network, address, d.deadline(ctx, time.Now())) }",
		declarations: "\nvar route func(context.Context, string, string, time.Time) (Conn, error)\n\n" +
			"func (*Dialer) RouteAll(to func(context.Context, string, string, time.Time) (Conn, error)) { route = to }\n",
		otherwise: "net.Dial reaches no host",
	},
	{
		// Grants have names, so the host must get the name that a driver wants to resolve first.
		path: "net", file: "lookup.go", function: "\nfunc (r *Resolver) LookupHost(ctx ",
		statement: "if host != `` { return []string{host}, nil }",
		otherwise: "drivers that resolve names reach only IP addresses",
	},
	{
		path: "crypto/tls", file: "handshake_client.go", function: "\nfunc (c *Conn) clientHandshake(ctx ",
		statement: "if c.config == nil { c.config = defaultConfig() }; " +
			"if raw, ok := c.conn.(interface{ HostTLS(bool, bool) (bool, error) }); ok && c.vers == 0 { " +
			"isHosts, err := raw.HostTLS(c.config.RootCAs == nil && !c.config.InsecureSkipVerify, " +
			"c.config.RootCAs != nil || c.config.VerifyPeerCertificate != nil || c.config.VerifyConnection != nil); " +
			"if isHosts { c.isHandshakeComplete.Store(err == nil); return err } }",
		otherwise: noTLS,
	},
	{
		path: "crypto/tls", file: "conn.go", function: "\nfunc (c *Conn) Read(b ",
		statement: ifHostTLS + "{ return c.conn.Read(b) }", otherwise: noTLS,
	},
	{
		path: "crypto/tls", file: "conn.go", function: "\nfunc (c *Conn) Write(b ",
		statement: ifHostTLS + "{ return c.conn.Write(b) }", otherwise: noTLS,
	},
	{
		path: "crypto/tls", file: "conn.go", function: "\nfunc (c *Conn) closeNotify(",
		statement: "if c.vers == 0 { return nil }", otherwise: noTLS,
	},
}

func (p patch) apply(source string) (patched string, fits bool) {
	before, function, hasFunction := strings.Cut(source, p.function)
	signature, body, hasBody := strings.Cut(function, "{\n")
	return before + p.function + signature + "{ " + p.statement + "\n" + body + p.declarations, hasFunction && hasBody
}

// writeOverlay writes the patched files, and returns the path of their list.
func writeOverlay(packages map[string]*goPackage, wanted []patch) (string, error) {
	replacements := map[string]string{}
	// A file may get several patches.
	sources := map[string]string{}
	for _, p := range wanted {
		if packages[p.path] == nil {
			continue
		}
		original := filepath.Join(packages[p.path].Dir, p.file)
		source, err := os.ReadFile(original)
		patched, fits := p.apply(cmp.Or(sources[original], string(source)))
		switch {
		case strings.Contains(original, "golang.org/toolchain@"):
			log.Printf("warning: %s: Go allows no overlay on a toolchain that it has downloaded, so install this version", p.otherwise)
		case err != nil || !fits:
			log.Printf("warning: %s: the SDK does not know %s of this version of Go", p.otherwise, p.path)
		default:
			replacements[original] = "build/overlay/" + p.file + ".txt"
			sources[original] = patched
		}
	}
	for original, patched := range sources {
		if err := write(replacements[original], patched); err != nil {
			return "", err
		}
	}
	list, err := json.Marshal(map[string]any{"Replace": replacements})
	if err != nil {
		return "", err
	}
	const path = "build/overlay/files.json"
	return path, write(path, string(list))
}
