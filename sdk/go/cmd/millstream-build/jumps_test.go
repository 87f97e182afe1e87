// Checks which jumps are shortened.

package main

import (
	"bytes"
	"slices"
	"testing"
)

func TestOnlyJumpsToOpenBlocksAreShortened(t *testing.T) {
	jump := func(target byte, depth ...byte) []byte {
		return append([]byte{opI32Const, target, opLocalSet, 0, opBr}, depth...)
	}
	// The code follows the first of three blocks, so the loop has the depth 2.
	function := func(code ...[]byte) []byte {
		dispatcher := []byte{0, opLoop, noResult, opBlock, noResult, opBlock, noResult, opBlock, noResult, opLocalGet, 0, opBrTable, 2, 0, 1, 2, opEnd}
		return slices.Concat(dispatcher, slices.Concat(code...), bytes.Repeat([]byte{opEnd}, 5))
	}
	for name, c := range map[string]struct{ before, given, want []byte }{
		"to the next block":       {nil, jump(1, 2), jump(1, 0)},
		"to the default":          {nil, jump(9, 2), jump(9, 1)},
		"out of an if":            {[]byte{opIf, noResult}, jump(2, 3), jump(2, 2)},
		"with a long operand":     {nil, jump(2, 0x82, 0), jump(2, 0x81, 0)},
		"after a constant":        {[]byte{0x43, opEnd, opEnd, opEnd, opEnd}, jump(1, 2), jump(1, 0)},
		"backward":                {nil, jump(0, 2), jump(0, 2)},
		"backward out of an if":   {[]byte{opEnd, opIf, noResult}, jump(1, 2), jump(1, 2)},
		"not to the dispatcher":   {nil, jump(1, 1), jump(1, 1)},
		"after an unknown opcode": {[]byte{0xfd}, jump(1, 2), jump(1, 2)},
	} {
		got := function(c.before, c.given)
		if shortenFunction(got); !bytes.Equal(got, function(c.before, c.want)) {
			t.Errorf("%s: got %x", name, got)
		}
	}
}
