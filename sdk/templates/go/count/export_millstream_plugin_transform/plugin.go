// Package export_millstream_plugin_transform is my-plugin: it counts the records of each key. The counts are state, which
// survives restarts. The bindings want the package to be called so.
package export_millstream_plugin_transform

import (
	"strconv"

	witTypes "go.bytecodealliance.org/pkg/wit/types"

	. "wit_component/millstream_plugin_transform"
	types "wit_component/millstream_plugin_types"
	stores "wit_component/millstream_state_stores"
)

const store = "counts"

// Init gets the pipeline's `config:` as JSON. An Err refuses it, and is shown to whoever deploys the plugin.
func Init(config string) witTypes.Result[witTypes.Unit, string] {
	if config != "null" && config != "{}" {
		return witTypes.Err[witTypes.Unit, string]("this plugin has no configuration")
	}
	return witTypes.Ok[witTypes.Unit, string](witTypes.Unit{})
}

// Transform gets one batch. Its changes of the state are written together with its outputs, or not at all.
func Transform(batch BatchInfo, messages []Message) witTypes.Result[BatchOutput, BatchError] {
	keys := distinctKeys(messages)
	// One call reads the counts of all keys in the batch.
	found := stores.Get(store, keys)
	if found.IsErr() {
		return stop(found.Err())
	}
	counts := make(map[string]uint64, len(keys))
	for i, value := range found.Ok() {
		if value.IsSome() {
			count, err := strconv.ParseUint(string(value.Some().Bytes), 10, 64)
			if err != nil {
				return stop(stores.MakeErrorInvalid("a count is not a number: " + err.Error()))
			}
			counts[string(keys[i])] = count
		}
	}

	var out BatchOutput
	for i, message := range messages {
		index := uint32(i)
		if message.Key.IsNone() {
			out.Rejected = append(out.Rejected, RejectedRecord{Index: index, Reason: "the key is null"})
			continue
		}
		key := string(message.Key.Some())
		counts[key]++
		body := MessageBody{Key: message.Key, Value: text(counts[key]), Headers: message.Headers}
		out.Outputs = append(out.Outputs, Output{
			Index:     index,
			Topic:     witTypes.None[string](),
			Partition: witTypes.None[uint32](),
			Timestamp: witTypes.None[int64](),
			Body:      witTypes.Some[MessageBody](body),
		})
	}

	changes := make([]stores.Change, len(keys))
	for i, key := range keys {
		changes[i] = stores.Change{Key: key, Value: text(counts[string(key)]), LifetimeMs: witTypes.None[uint64]()}
	}
	if written := stores.Write(store, changes); written.IsErr() {
		return stop(written.Err())
	}
	return witTypes.Ok[BatchOutput, BatchError](out)
}

func distinctKeys(messages []Message) [][]byte {
	var keys [][]byte
	known := make(map[string]bool)
	for _, message := range messages {
		if message.Key.IsSome() && !known[string(message.Key.Some())] {
			known[string(message.Key.Some())] = true
			keys = append(keys, message.Key.Some())
		}
	}
	return keys
}

func text(count uint64) witTypes.Option[[]byte] {
	return witTypes.Some[[]byte](strconv.AppendUint(nil, count, 10))
}

// stop stops the stage with an error of the state: a person has to look.
func stop(err stores.Error) witTypes.Result[BatchOutput, BatchError] {
	var reason string
	switch err.Tag() {
	case stores.ErrorUnavailable:
		reason = err.Unavailable()
	case stores.ErrorInvalid:
		reason = err.Invalid()
	default:
		reason = err.Full()
	}
	return witTypes.Err[BatchOutput, BatchError](types.MakeBatchErrorStop(reason))
}
