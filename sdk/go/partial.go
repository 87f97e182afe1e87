// Partials: records that the host has added up before a shuffle.

package millstream

import (
	"encoding/json"

	"millstream/internal/codec"
	"millstream/internal/guest"
)

// Partial has the totals of several records, including the one that carries them.
type Partial struct {
	Count int `json:"count"`
	// Earliest is their least timestamp, in milliseconds since the Unix epoch.
	Earliest int64 `json:"earliest"`
	// Numbers has the fields that a record has had, at least as null.
	Numbers map[string]PartialNumbers `json:"numbers"`
}

// PartialNumbers are the exact totals of one field.
type PartialNumbers struct {
	// Count is the number of records in which the field is a number. If it is 0, Min and Max are empty.
	Count int         `json:"count"`
	Sum   json.Number `json:"sum"`
	Min   json.Number `json:"min"`
	Max   json.Number `json:"max"`
}

// Partial returns the totals of the records that this one stands for, or nil for a single record.
//
// Call it only if the description has Combines. Otherwise a producer may have set the header.
func (r *Record) Partial() (*Partial, error) {
	header := r.Header("millstream.partial")
	if header == nil {
		return nil, nil
	}
	partial := &Partial{}
	if err := codec.Decode(header, partial); err != nil {
		return nil, guest.Errorf("the partial can't be read: %w", err)
	}
	return partial, nil
}
