// Shortens the jumps in a module of Go's compiler.
//
// Wasm has no goto. So Go begins a function with a dispatcher, and each jump goes through it:
//
//	loop  block … block  local.get 0  br_table TARGETS  end CODE … end CODE  end
//	i32.const N  local.set 0  br LOOP
//
// If the block of target N is still open, `br BLOCK` has the same effect, without the table and without the host's check
// of the time at each loop. Only that operand changes, so all sizes and addresses stay.

package main

import (
	"bytes"
	"encoding/binary"
	"os"
)

const (
	headerBytes = 8
	codeSection = 10
	noResult    = 0x40

	opBlock    = 0x02
	opLoop     = 0x03
	opIf       = 0x04
	opEnd      = 0x0b
	opBr       = 0x0c
	opBrTable  = 0x0e
	opLocalGet = 0x20
	opLocalSet = 0x21
	opI32Const = 0x41
)

func shortenJumps(path string) error {
	module, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	for sections := code(module[headerBytes:]); len(sections) > 0; {
		id := sections.number()
		if section := sections.take(sections.number()); id == codeSection {
			for range section.number() {
				shortenFunction(section.take(section.number()))
			}
		}
	}
	return os.WriteFile(path, module, 0o666)
}

// shortenFunction leaves the rest of a function alone from the first instruction that it does not know.
func shortenFunction(c code) {
	c.skipNumbers(2 * c.number()) // The locals.
	for !c.accept(opLoop, noResult) {
		if len(c) == 0 || !c.skipInstruction() {
			return
		}
	}
	blocks := 0
	for c.accept(opBlock, noResult) {
		blocks++
	}
	if !c.accept(opLocalGet, 0, opBrTable) {
		return
	}
	// The loop has level 0, and its blocks have the levels from 1 on.
	targets := make([]int, c.number()+1)
	for index := range targets {
		targets[index] = blocks - c.number()
	}
	for level := blocks; blocks > 0; {
		switch c[0] {
		case opBlock, opLoop, opIf:
			level++
		case opEnd:
			level--
			blocks = min(blocks, level)
		case opI32Const:
			jump := c[1:]
			target := targets[min(jump.number(), len(targets)-1)]
			isNegative := c[len(c)-len(jump)-1]&0x40 != 0
			if !isNegative && 0 < target && target <= blocks && jump.accept(opLocalSet, 0, opBr) {
				jump.replaceNumber(level, level-target)
			}
		}
		if !c.skipInstruction() {
			return
		}
	}
}

// code is the unread part of a valid module.
type code []byte

func (c *code) take(size int) code {
	taken := (*c)[:size]
	*c = (*c)[size:]
	return taken
}

func (c *code) accept(prefix ...byte) (found bool) {
	*c, found = bytes.CutPrefix(*c, prefix)
	return found
}

func (c *code) number() int {
	number, size := binary.Uvarint(*c)
	c.take(size)
	return int(number & (1<<31 - 1))
}

func (c *code) skipNumbers(count int) {
	for count > 0 {
		if c.take(1)[0] < 0x80 {
			count--
		}
	}
}

// replaceNumber writes a smaller number in as many bytes, if the next number is the old one.
func (c *code) replaceNumber(old, smaller int) {
	if number, size := binary.Uvarint(*c); number == uint64(old) {
		for index := range size {
			(*c)[index] = (*c)[index]&0x80 | byte(smaller>>(7*index))&0x7f
		}
	}
}

func (c *code) skipInstruction() (isKnown bool) {
	switch op := c.take(1)[0]; {
	case op <= 0x01, op == 0x05, op == opEnd, op == 0x0f, op == 0x1a, op == 0x1b, 0x45 <= op && op <= 0xc4:
		// unreachable, nop, else, end, return, drop, select and arithmetic have no operands.
	case op <= opIf, op == opBr, op == 0x0d, op == 0x10, opLocalGet <= op && op <= 0x24, 0x3f <= op && op <= 0x42:
		c.skipNumbers(1) // blocks, branches, call, variables, the memory's size, integers
	case op == 0x11, 0x28 <= op && op <= 0x3e:
		c.skipNumbers(2) // call_indirect, loads, stores
	case op == opBrTable:
		c.skipNumbers(c.number() + 1)
	case op == 0x43: // f32.const
		c.take(4)
	case op == 0x44: // f64.const
		c.take(8)
	case op == 0xfc: // memory.copy, memory.fill, saturating conversions
		return c.accept(10, 0, 0) || c.accept(11, 0) || c.number() < 8
	default:
		return false
	}
	return true
}
