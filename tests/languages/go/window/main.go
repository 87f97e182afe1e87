// Counts and sums the amounts of each key in windows of 10 seconds.
package main

import (
	"time"

	"millstream"
	"millstream/transform"
	"millstream/window"
)

type total struct{ Count, Sum int64 }

func main() {
	millstream.Config(struct{ Version int }{})
	totals := window.Open("totals", window.Options[total]{Span: window.Tumbling(10 * time.Second)}, closed)

	transform.Each(func(r *millstream.Record) ([]millstream.Message, error) {
		var sale struct{ Amount int64 }
		if err := r.JSON(&sale); err != nil {
			return nil, err
		}
		_, err := totals.Update(r, r.Key, func(t total) total { return total{t.Count + 1, t.Sum + sale.Amount} })
		return nil, err
	})
}

func closed(r *millstream.Record, w window.Window[total]) ([]millstream.Message, error) {
	var result millstream.Object
	result.Set("start", w.Start)
	result.Set("count", w.Value.Count)
	result.Set("sum", w.Value.Sum)
	return r.WithJSON(&result)
}
