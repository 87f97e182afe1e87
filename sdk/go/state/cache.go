// The values of a store that a batch has read or changed. They are kept as bytes, so a change of a decoded value can't
// escape the rollback of its record.

package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"

	"millstream/contract"
	"millstream/contract/stores"
	"millstream/internal/guest"
	"millstream/internal/task"
)

const (
	// A larger cache is written and emptied before the batch ends.
	cachedBytesMax = 2 << 20
	// The memory of an entry beside its key and value.
	entryBytes = 100
	// The bytes that one read ahead should return at most.
	aheadBytesMax = 256 << 10
)

// A version without bytes stands for a missing key.
type version struct {
	stores.Value
	lifetimeMs *uint64
}

type cache struct {
	name string
	lock sync.Mutex
	// The changes of records that have not ended. Their turns allow only one such record for a key.
	staged map[string]version
	// The changes of successful records that the host does not have yet.
	unwritten map[string]version
	// The values as of the last successful record.
	known map[string]stores.Value
	size  int
	// The number of keys for the next read ahead.
	aheadKeys int
}

func newCache(name string) *cache {
	guest.RequireMain("open a store")
	if slices.Contains(guest.Instance.Stores, name) {
		panic(fmt.Sprintf("the store %q is opened twice: open it once", name))
	}
	c := &cache{name: name, staged: map[string]version{}, unwritten: map[string]version{}, known: map[string]stores.Value{}, aheadKeys: 4}
	guest.Instance.Stores = append(guest.Instance.Stores, name)
	guest.Instance.BatchEnds = append(guest.Instance.BatchEnds, func(succeeded bool) (err error) {
		if succeeded {
			err = c.write()
		}
		c.empty()
		return err
	})
	return c
}

func (c *cache) get(key []byte) (stores.Value, error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if staged, ok := c.staged[string(key)]; ok {
		return staged.Value, nil
	}
	if value, ok := c.known[string(key)]; ok {
		return value, nil
	}
	err := c.read([][]byte{key})
	return c.known[string(key)], err
}

// readAhead reads the keys of a task and of the next ones, unless the first is known.
func (c *cache) readAhead(first *task.Task, keyOf func(*task.Task) []byte) {
	c.lock.Lock()
	defer c.lock.Unlock()
	var keys [][]byte
	for t := first; t != nil && len(keys) < c.aheadKeys; t = t.Next {
		key := keyOf(t)
		if _, isKnown := c.known[string(key)]; key != nil && !isKnown {
			keys = append(keys, key)
		} else if t == first {
			return
		}
	}
	// An error is reported when its record reads the key.
	_ = c.read(keys)
}

func (c *cache) read(keys [][]byte) error {
	if err := c.makeRoom(); err != nil {
		return err
	}
	values, err := stores.Get(c.name, keys)
	largest := entryBytes
	for index, value := range values {
		if value == nil {
			value = &stores.Value{}
		}
		c.remember(string(keys[index]), *value)
		largest = max(largest, len(value.Bytes))
	}
	c.aheadKeys = min(c.aheadKeys*2, aheadBytesMax/largest+1)
	return guest.As(contract.Stop, err)
}

// page returns the first keys of a range that may have values, and the start of the rest, or nil.
func (c *cache) page(start, end []byte, size uint32) (keys [][]byte, next []byte, err error) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if err := c.write(); err != nil {
		return nil, nil, err
	}
	if err := c.makeRoom(); err != nil {
		return nil, nil, err
	}
	entries, err := stores.Scan(c.name, start, end, size)
	if err != nil {
		return nil, nil, guest.As(contract.Stop, err)
	}
	for _, entry := range entries {
		c.remember(string(entry.Key), entry.Value)
		keys = append(keys, entry.Key)
	}
	if len(keys) > 0 {
		next = append(bytes.Clone(keys[len(keys)-1]), 0)
		end = next
	}
	for key := range c.staged {
		if key >= string(start) && (end == nil || key < string(end)) {
			keys = append(keys, []byte(key))
		}
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal), next, nil
}

// stage notes a change, which takes effect if its record succeeds.
func (c *cache) stage(t *task.Task, keyBytes []byte, changed version) error {
	c.lock.Lock()
	defer c.lock.Unlock()
	key := string(keyBytes)
	if _, isStaged := c.staged[key]; !isStaged {
		t.AtEnd(func(succeeded bool) { c.settle(key, succeeded) })
	}
	c.staged[key] = changed
	return c.makeRoom()
}

func (c *cache) settle(key string, succeeded bool) {
	c.lock.Lock()
	defer c.lock.Unlock()
	if changed := c.staged[key]; succeeded {
		c.unwritten[key] = changed
		c.remember(key, changed.Value)
	}
	delete(c.staged, key)
}

func (c *cache) remember(key string, value stores.Value) {
	c.known[key] = value
	c.size += entryBytes + len(key) + len(value.Bytes)
}

func (c *cache) makeRoom() error {
	if c.size > cachedBytesMax {
		if err := c.write(); err != nil {
			return err
		}
		c.empty()
	}
	return nil
}

// write keeps the changes after an error, so the batch fails at its end even if the plugin ignores the error.
func (c *cache) write() error {
	if len(c.unwritten) == 0 {
		return nil
	}
	changes := make([]stores.Change, 0, len(c.unwritten))
	for _, key := range slices.Sorted(maps.Keys(c.unwritten)) {
		changed := c.unwritten[key]
		changes = append(changes, stores.Change{Key: []byte(key), Value: changed.Bytes, LifetimeMs: changed.lifetimeMs})
	}
	if err := stores.Write(c.name, changes); err != nil {
		return guest.As(contract.Stop, err)
	}
	c.unwritten = map[string]version{}
	return nil
}

func (c *cache) empty() {
	clear(c.unwritten)
	clear(c.known)
	c.size = 0
}
