// Stores, tables and timers.

package tests

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"millstream"
	"millstream/plugintest"
	"millstream/state"
	"millstream/transform"
)

// The values are large enough to fill the cache within a batch.
func TestAStoreBehavesLikeAMapWithRollbacks(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	model := map[string]string{}
	host := plugintest.New(t, func() {
		store := state.Open[[]byte]("store")
		transform.Each(func(r record) (messages, error) {
			changed := maps.Clone(model)
			for range 4 {
				key := fmt.Sprint(random.IntN(40))
				if random.IntN(3) == 0 {
					delete(changed, key)
					prints(t, store.Delete(r, []byte(key)), "<nil>")
				} else {
					changed[key] = strings.Repeat("x", random.IntN(5)*10_000)
					prints(t, store.Put(r, []byte(key), []byte(changed[key])), "<nil>")
				}
			}
			var keys []string
			prints(t, store.Scan(r, []byte("1"), func(key, value []byte) bool {
				keys = append(keys, string(key))
				return string(value) == changed[string(key)]
			}), "<nil>")
			prints(t, keys, fmt.Sprint(slices.DeleteFunc(slices.Sorted(maps.Keys(changed)), func(key string) bool { return key[0] != '1' })))
			if random.IntN(3) == 0 {
				return nil, errors.New("rolled back")
			}
			model = changed
			return nil, nil
		})
	}, "null")
	for range 3 {
		host.Transform(make(messages, 100)...)
		prints(t, len(model) > 0 && maps.Equal(host.State("store"), model), "true")
	}
}

func counter[T any](change func(T) T, options ...state.Option) func() {
	return func() {
		store := state.Open[T]("store", options...)
		transform.Each(func(r record) (messages, error) {
			if string(r.Value) == "retry" {
				return nil, millstream.Retry("later")
			}
			_, err := store.Update(r, r.Value, change)
			return nil, err
		})
	}
}

func increment(count int) int { return count + 1 }

func TestAFailedBatchLeavesNoTrace(t *testing.T) {
	host := plugintest.New(t, counter(increment, state.OwnKeyOnly()), "null")
	host.Transform(text("a", "a"), text("a", "retry"))
	contains(t, host.Transform(text("a", "a"), text("a", "b")).Rejected[1], "not the record's key")
	prints(t, host.State("store"), "map[a:1]")
}

func TestOlderFormatsAreConverted(t *testing.T) {
	host := plugintest.New(t, counter(increment), "null")
	host.Transform(text("", "a"))
	grow := func(list []int) []int { return append(list, 0) }
	contains(t, host.Start(t, counter(grow, state.Format(1)), "null"), "format 0")
	prints(t, host.Start(t, counter(grow), "null"), "<nil>")
	contains(t, host.Transform(text("", "a")).Err, "can't be read")
	prints(t, host.Start(t, counter(grow, state.Format(1), state.Older(0, func(n int) []int { return []int{n} })), "null"), "<nil>")
	host.Transform(text("", "a"))
	prints(t, host.State("store"), "map[a:[1,0]]")
}

func TestTimersTablesAndLifetimes(t *testing.T) {
	due := time.Now().Add(time.Hour)
	host := plugintest.New(t, func() {
		names := state.OpenTable[[]byte]("names")
		recent := state.Open[bool]("recent")
		timers := state.OpenTimers(state.Wall, func(r record) (messages, error) {
			name, _, err := names.Get(r, r.Key)
			return messages{{Value: name}}, err
		})
		transform.Each(func(r record) (messages, error) {
			if string(r.Value) == "cancel" {
				return nil, timers.Cancel(r, r.Key, due)
			}
			return nil, errors.Join(timers.Set(r, r.Key, due), recent.PutFor(r, r.Key, true, time.Hour), r.JSON(new(int)))
		})
	}, "null")
	host.Put("names", "a", "Ada")
	prints(t, host.Transform(text("a", "1"), text("b", "1"), text("b", "cancel"), text("c", "rejected")).Values(), "[]")
	prints(t, host.State("recent"), "map[a:true b:true]")
	prints(t, host.AdvanceClock(time.Hour).Values(), "[Ada]")
	prints(t, host.State("recent"), "map[]")
}
