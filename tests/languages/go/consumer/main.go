// Sends each record on, with its partition and offset.
package main

import (
	"fmt"

	"millstream"
	"millstream/sink"
)

func main() {
	millstream.Config(struct{ Version int }{})
	sink.Forward(func(r *millstream.Record) ([]millstream.Message, error) {
		return []millstream.Message{{Key: r.Key, Value: fmt.Appendf(nil, "%d:%d:%s", r.Partition(), r.Offset(), r.Value)}}, nil
	})
}
