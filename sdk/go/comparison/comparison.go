// Package comparison lets a transform say what a new configuration or version does to its state.
package comparison

import (
	"encoding/json"
	"errors"

	export "millstream/contract/comparison"
	"millstream/internal/codec"
	"millstream/internal/guest"
)

// Earlier is the version that has made the state.
type Earlier[C any] struct {
	Config C `json:"config"`
	// IsOtherComponent is true if the code has changed, too.
	IsOtherComponent bool `json:"is_other_component"`
	// HasRows is true if the stage reads a table.
	HasRows bool `json:"has_rows"`
	// Format is the newest format of the stored values, or nil if the asking node has none.
	Format *uint32 `json:"format"`
}

// Effect is an effect of a change, of which `plan`, `apply` and `plugin deploy` warn.
type Effect struct {
	Message string `json:"message"`
	Remedy  string `json:"remedy,omitzero"`
	// Refuses is true to refuse the change. A rollback gets only a warning.
	Refuses bool `json:"refuses"`
}

// Set sets the function that compares. It gets both configurations as the pipelines state them, without defaults. Call
// Set in `func init`, because the host may ask without running main.
func Set[C any](compare func(config C, earlier Earlier[C]) []Effect) {
	guest.RequireInit("comparison.Set")
	export.Exports.Compare = func(configText, earlierText string) (answer string, err error) {
		err = guest.Guard(func() error {
			var config C
			var earlier Earlier[C]
			if err := errors.Join(codec.Decode([]byte(configText), &config), codec.Decode([]byte(earlierText), &earlier)); err != nil {
				return err
			}
			encoded, err := json.Marshal(append([]Effect{}, compare(config, earlier)...))
			answer = string(encoded)
			return err
		})
		return answer, err
	}
}

func init() {
	export.Exports.Compare = func(_, _ string) (string, error) {
		return "", errors.New("call comparison.Set in `func init`")
	}
}
