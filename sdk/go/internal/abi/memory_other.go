//go:build !wasm

// Outside of Wasm, no host writes to the memory.

package abi

func release() {}
