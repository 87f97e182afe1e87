// Splits a JSON object into its fields, and checks its syntax on the way. The scanner of encoding/json calls a function
// for each byte, which is slow in Wasm.
//
// Each skip function takes the index of a first byte. It returns the index after the last, or -1 for invalid JSON.

package codec

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"math/bits"
	"runtime"
	"strings"
	"unsafe"
)

// Field is the JSON of a field's name and of its value.
type Field struct{ Name, Value []byte }

// Split returns the fields of an object. They share memory with the text.
func Split(text []byte) ([]Field, error) {
	start := skipSpace(text, 0)
	if at(text, start) == '{' {
		fields := make([]Field, 0, 12)
		end := walk(text, start, func(name []byte, start int) int {
			end := skipValue(text, start, 1)
			if end >= 0 {
				fields = append(fields, Field{name, text[start:end]})
			}
			return end
		})
		if skipSpace(text, end) == len(text) {
			return fields, nil
		}
	}
	if err := json.Unmarshal(text, new(json.RawMessage)); err != nil {
		return nil, err
	}
	return nil, errors.New("expected an object")
}

// at returns 0 outside of the text.
func at(text []byte, i int) byte {
	if uint(i) < uint(len(text)) {
		return text[i]
	}
	return 0
}

func skipSpace(text []byte, i int) int {
	for ; uint(i) < uint(len(text)); i++ {
		if c := text[i]; c > ' ' || c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			break
		}
	}
	return i
}

// walk skips an object or an array. The function skips each value in it, and gets the quoted name of a field.
func walk(text []byte, i int, skip func(name []byte, start int) int) int {
	closing := byte(']')
	if text[i] == '{' {
		closing = '}'
	}
	if i = skipSpace(text, i+1); at(text, i) == closing {
		return i + 1
	}
	for {
		var name []byte
		if closing == '}' {
			end := skipString(text, i)
			colon := skipSpace(text, end)
			if at(text, colon) != ':' {
				return -1
			}
			name = text[i:end]
			i = skipSpace(text, colon+1)
		}
		switch i = skipSpace(text, skip(name, i)); at(text, i) {
		case closing:
			return i + 1
		case ',':
			i = skipSpace(text, i+1)
		default:
			return -1
		}
	}
}

func skipValue(text []byte, i, depth int) int {
	switch at(text, i) {
	case '"':
		return skipString(text, i)
	case '{', '[':
		if depth > fastDepthMax {
			return skipDeepValue(text, i)
		}
		return walk(text, i, func(_ []byte, start int) int { return skipValue(text, start, depth+1) })
	case 't':
		return skipWord(text, i, "true")
	case 'f':
		return skipWord(text, i, "false")
	case 'n':
		return skipWord(text, i, "null")
	}
	return skipNumber(text, i)
}

// skipDeepValue needs no recursion, for which the stack of Wasm is too small.
func skipDeepValue(text []byte, i int) int {
	var value json.RawMessage
	if json.NewDecoder(bytes.NewReader(text[i:])).Decode(&value) != nil {
		return -1
	}
	return i + len(value)
}

func skipWord(text []byte, i int, word string) int {
	if end := i + len(word); end <= len(text) && string(text[i:end]) == word {
		return end
	}
	return -1
}

func skipString(text []byte, i int) int {
	if at(text, i) != '"' {
		return -1
	}
	for i++; uint(i) < uint(len(text)); i++ {
		i = skipPlain(text, i)
		switch c := at(text, i); {
		case c > '"' && c != '\\':
		case c == '"':
			return i + 1
		case c < ' ':
			return -1
		case c == '\\':
			i = skipEscape(text, i) - 1
		}
	}
	return -1
}

// skipPlain skips bytes up to a quote, a backslash or a control character, but may end up to 7 bytes before the text
// does. It takes eight at a time, because each round of a loop is slow in Wasm.
func skipPlain(text []byte, i int) int {
	for ; i+8 <= len(text); i += 8 {
		if found := specials(wordAt(&text[i])); found != 0 {
			return i + bits.TrailingZeros64(found)/8
		}
	}
	return i
}

const (
	eachByte = 0x0101010101010101
	highBits = eachByte * 0x80
)

// specials returns 0, or a number whose lowest bit is in the first quote, backslash or control character.
func specials(word uint64) uint64 {
	return ((word - eachByte*' ') | ((word ^ eachByte*'"') - eachByte) | ((word ^ eachByte*'\\') - eachByte)) &^ word & highBits
}

// wordAt reads eight bytes. For Wasm, the compiler makes eight loads of the portable form.
func wordAt(first *byte) uint64 {
	if runtime.GOARCH == "wasm" {
		return *(*uint64)(unsafe.Pointer(first))
	}
	return binary.LittleEndian.Uint64(unsafe.Slice(first, 8))
}

func skipEscape(text []byte, i int) int {
	if strings.IndexByte(`"\/bfnrt`, at(text, i+1)) >= 0 {
		return i + 2
	}
	if at(text, i+1) == 'u' && i+6 <= len(text) && strings.Trim(string(text[i+2:i+6]), "0123456789abcdefABCDEF") == "" {
		return i + 6
	}
	return -1
}

func skipNumber(text []byte, i int) int {
	if at(text, i) == '-' {
		i++
	}
	if at(text, i) == '0' {
		i++
	} else {
		i = skipDigits(text, i)
	}
	if at(text, i) == '.' {
		i = skipDigits(text, i+1)
	}
	if c := at(text, i); c == 'e' || c == 'E' {
		if sign := at(text, i+1); sign == '+' || sign == '-' {
			i++
		}
		i = skipDigits(text, i+1)
	}
	return i
}

func skipDigits(text []byte, start int) int {
	i := start
	for at(text, i)-'0' < 10 {
		i++
	}
	if i == start {
		return -1
	}
	return i
}
