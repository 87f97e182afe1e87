// A source that writes the lines of a server.
package main

import (
	"bufio"
	"cmp"
	"fmt"
	"net"

	"millstream"
	"millstream/source"
)

func main() {
	config := millstream.Config(struct{ Port int }{})
	source.Run(func() error {
		connection, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", config.Port))
		if err != nil {
			return err
		}
		defer connection.Close()
		for lines := bufio.NewReader(connection); err == nil; {
			var line []byte
			if line, err = lines.ReadBytes('\n'); err == nil {
				err = cmp.Or(source.Send(millstream.Message{Value: line[:len(line)-1]}), source.Flush())
			}
		}
		return err
	})
}
