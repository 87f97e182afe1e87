// Does what the key of each record names. The cases expect the numbers of some lines.
package main

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"time"

	"millstream"
	"millstream/contract"
	"millstream/contract/schemas"
	"millstream/state"
	"millstream/transform"
)

var (
	seen    *state.Store[string]
	started = time.Now()
	drawn   = rand.Uint64()
)

func main() {
	seen = state.Open[string]("seen")
	transform.Each(process)
}

func process(r *millstream.Record) ([]millstream.Message, error) {
	switch string(r.Key) {
	case "panic":
		if err := seen.Put(r, r.Value, "yes"); err != nil {
			return nil, err
		}
		return r.WithValue([]byte{r.Value[3]})
	case "mask":
		copy(r.Value, "***")
		return r.Keep()
	case "unexported":
		return r.WithJSON(struct{ masked string }{"***"})
	case "bytes":
		return r.WithJSON(r.Value)
	case "integer":
		var value map[string]any
		if err := r.JSON(&value); err != nil {
			return nil, err
		}
		return r.WithJSON(value)
	case "zone":
		zone, err := time.LoadLocation(string(r.Value))
		if err != nil {
			return nil, err
		}
		return r.WithValue([]byte(r.Time.In(zone).Format(time.RFC3339)))
	case "clock":
		return r.WithJSON(started.Year() >= 2025 && time.Since(started) < time.Minute)
	case "random":
		return r.WithJSON(drawn)
	case "socket":
		_, err := net.Listen("tcp", "127.0.0.1:0")
		return nil, err
	case "schema":
		version, err := schemas.GetVersion(string(r.Value), nil)
		if errors.Is(err, contract.NotFound) {
			return nil, nil
		}
		schema, err := schemas.ByID(version.ID)
		return []millstream.Message{{Value: []byte(schema.Text)}}, err
	}
	text, err := os.ReadFile(string(r.Value))
	return []millstream.Message{{Value: text}}, err
}
