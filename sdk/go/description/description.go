// Package description lets a plugin tell the planner of a pipeline what it does.
package description

import (
	"encoding/json"
	"errors"

	export "millstream/contract/description"
	"millstream/internal/codec"
	"millstream/internal/guest"
)

// Set sets the function that describes the plugin. It gets the configuration, read over these defaults. Call Set in
// `func init`, because the host may ask without running main.
func Set[C any](defaults C, describe func(config C) Description) {
	guest.RequireInit("description.Set")
	export.Exports.Describe = func(text string) (answer string, err error) {
		err = guest.Guard(func() error {
			config := defaults
			if err := codec.DecodeConfig(text, &config); err != nil {
				return err
			}
			encoded, err := json.Marshal(describe(config))
			answer = string(encoded)
			return err
		})
		return answer, err
	}
}

func init() {
	export.Exports.Describe = func(string) (string, error) {
		return "", errors.New("call description.Set in `func init`")
	}
}

// Description is the behaviour of a plugin with one configuration. docs/reference/descriptions.md explains each field.
type Description struct {
	Groups          Groups   `json:"groups,omitzero"`
	Keys            Keys     `json:"keys,omitzero"`
	Takes           Takes    `json:"takes,omitzero"`
	Writes          Kind     `json:"writes,omitzero"`
	MarksChanges    bool     `json:"marks_changes,omitzero"`
	KeepsRecords    bool     `json:"keeps_records,omitzero"`
	KeepsValues     bool     `json:"keeps_values,omitzero"`
	KeepsTime       bool     `json:"keeps_time,omitzero"`
	Waits           Waits    `json:"waits,omitzero"`
	DelayMs         uint64   `json:"delay_ms,omitzero"`
	WaitMs          *uint64  `json:"wait_ms,omitzero"`
	KeepsOrder      bool     `json:"keeps_order,omitzero"`
	NeedsOrder      bool     `json:"needs_order,omitzero"`
	CatchesUp       bool     `json:"catches_up,omitzero"`
	LooksUp         string   `json:"looks_up,omitzero"`
	Decodes         bool     `json:"decodes,omitzero"`
	ReadsCSV        bool     `json:"reads_csv,omitzero"`
	IsSlow          bool     `json:"is_slow,omitzero"`
	WritesOnce      bool     `json:"writes_once,omitzero"`
	GrowsWith       Growth   `json:"grows_with,omitzero"`
	Reads           Reads    `json:"reads,omitzero"`
	Encodes         bool     `json:"encodes,omitzero"`
	SetsTime        bool     `json:"sets_time,omitzero"`
	WindowMs        *uint64  `json:"window_ms,omitzero"`
	Ends            Ends     `json:"ends,omitzero"`
	State           string   `json:"state,omitzero"`
	Joins           bool     `json:"joins,omitzero"`
	VersionsOf      string   `json:"versions_of,omitzero"`
	Warning         string   `json:"warning,omitzero"`
	StateIsOptional bool     `json:"state_is_optional,omitzero"`
	StateSets       string   `json:"state_sets,omitzero"`
	Ticks           bool     `json:"ticks,omitzero"`
	Starts          bool     `json:"starts,omitzero"`
	Fields          []string `json:"fields,omitzero"`

	Combines *Combines `json:"combines,omitzero"`
}

// Combines lets the host add up records before the shuffle. It needs Fields and KeepsTime. Record.Partial returns
// their totals.
type Combines struct {
	Numbers []string `json:"numbers,omitzero"`
	SliceMs uint64   `json:"slice_ms,omitzero"`
}

// Groups names the records that must meet in one partition.
type Groups struct{ choice }

// ByKey groups the records with the same key.
func ByKey() Groups { return Groups{choice{"key"}} }

// ByFields groups the records with equal fields. They arrive with their group as their key.
func ByFields(fields ...Field) Groups { return Groups{tagged("fields", append([]Field{}, fields...))} }

// ByEqual groups the records with equal fields, "$key" or "$value". They keep their keys.
func ByEqual(paths ...string) Groups { return Groups{tagged("equal", append([]string{}, paths...))} }

// ByTables groups the rows of several tables by their keys. Those of this topic, unless it is "", go to all partitions.
func ByTables(everywhere string) Groups {
	return Groups{tagged("tables", struct {
		Everywhere string `json:"everywhere,omitzero"`
	}{everywhere})}
}

// Field is a field that the records of a group have in common.
type Field struct{ choice }

// Whole is the field with this path.
func Whole(path string) Field { return Field{choice{path}} }

// First is the beginning of the text with this path.
func First(characters int, path string) Field {
	return Field{choice{map[string]any{"first": characters, "of": path}}}
}

// Ends describes the end of a source.
type Ends struct{ choice }

// EndsCertainly says that the source ends by itself.
func EndsCertainly() Ends { return Ends{choice{"certainly"}} }

// EndsNever makes `run --until-end` refuse the source with this reason.
func EndsNever(reason string) Ends { return Ends{tagged("never", reason)} }

// Keys describes the keys of the outputs.
type Keys string

// The values of [Keys].
const (
	KeysKept      Keys = "kept"
	KeysConverted Keys = "converted"
	KeysChanged   Keys = "changed"
	KeysHashed    Keys = "hashed"
)

// Takes names the inputs on which the results are right.
type Takes string

// The values of [Takes].
const (
	TakesAny        Takes = "any"
	TakesEvents     Takes = "events"
	TakesChanges    Takes = "changes"
	TakesRows       Takes = "rows"
	TakesMarkedRows Takes = "marked_rows"
)

// Kind is the meaning of the outputs.
type Kind string

// The values of [Kind].
const (
	WritesEvents  Kind = "events"
	WritesTable   Kind = "table"
	WritesUpdates Kind = "updates"
)

// Waits is the use of event time.
type Waits string

// The values of [Waits].
const (
	WaitsNever    Waits = "never"
	WaitsForOrder Waits = "for_order"
	WaitsForTime  Waits = "for_time"
)

// Growth names the things that the state has an entry for.
type Growth string

// The values of [Growth].
const (
	GrowsWithGroups        Growth = "groups"
	GrowsWithWindows       Growth = "windows"
	GrowsWithRecentRecords Growth = "recent_records"
	GrowsWithVersions      Growth = "versions"
)

// Reads names the values that the plugin understands.
type Reads string

// The values of [Reads].
const (
	ReadsJSON  Reads = "json"
	ReadsBytes Reads = "bytes"
)

// A choice is one of several forms in JSON.
type choice struct{ form any }

func tagged(tag string, value any) choice { return choice{map[string]any{tag: value}} }

func (c choice) MarshalJSON() ([]byte, error) { return json.Marshal(c.form) }
