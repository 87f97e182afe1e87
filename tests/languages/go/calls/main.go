// Replaces each value by the answer of a service.
package main

import (
	"io"
	"net/http"

	"millstream"
	"millstream/transform"
)

func main() {
	config := millstream.Config(struct{ URL string }{})
	transform.Each(func(r *millstream.Record) ([]millstream.Message, error) {
		response, err := http.Get(config.URL + string(r.Value))
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		if r.Value, err = io.ReadAll(response.Body); err != nil {
			return nil, err
		}
		return r.Keep()
	})
}
