// The memory to which the host writes arguments and results.
//
// It is not on Go's heap. A component must not call the host while it allocates for the host, but Go's allocator can
// start the garbage collector, which reads the clock and runs other goroutines.

package abi

import "unsafe"

const pageBytes = 64 << 10

// A chunk is the head of some pages from the runtime.
type chunk struct {
	previous *chunk
	size     uintptr
}

var (
	// Most calls need only this memory.
	firstPage [pageBytes / 8]uint64
	lastChunk *chunk
	// The free part of the newest memory. Both are 0 until this package is initialized.
	next, end uintptr
)

func init() { release() }

//go:linkname sysAllocOS runtime.sysAllocOS
func sysAllocOS(size uintptr, name string) unsafe.Pointer

//go:linkname sysFreeOS runtime.sysFreeOS
func sysFreeOS(pages unsafe.Pointer, size uintptr)

//go:wasmexport cabi_realloc
//go:nosplit
func reallocate(old unsafe.Pointer, oldSize, _, size uintptr) unsafe.Pointer {
	if end == 0 {
		// The adapter of WASI allocates its stack and its state while Go starts, and keeps them.
		return sysAllocOS(size, "")
	}
	rounded := (size + 7) &^ 7
	if rounded >= end-next {
		chunkSize := (rounded+unsafe.Sizeof(chunk{}))&^(pageBytes-1) + pageBytes
		added := (*chunk)(sysAllocOS(chunkSize, ""))
		if added == nil {
			panic("out of memory")
		}
		*added = chunk{lastChunk, chunkSize}
		lastChunk = added
		next = uintptr(unsafe.Pointer(added)) + unsafe.Sizeof(chunk{})
		end = uintptr(unsafe.Pointer(added)) + chunkSize
	}
	memory := unsafe.Add(nil, next)
	next += rounded
	if oldSize > 0 {
		copy(unsafe.Slice((*byte)(memory), size), unsafe.Slice((*byte)(old), oldSize))
	}
	return memory
}

// release frees all memory that the host has written.
func release() {
	next = uintptr(unsafe.Pointer(&firstPage))
	end = next + pageBytes
	unused := lastChunk
	lastChunk = nil
	for unused != nil {
		freed := unused
		unused = freed.previous
		sysFreeOS(unsafe.Pointer(freed), freed.size)
	}
}
