;; Converts between bytes and text. QuickJS has no TextDecoder, but its bindings read and write the strings of WIT in native
;; code. So `decode` and `encode` return their argument under the other type: see `text` in engine.wit.
;; It also reads and writes the framing of whole batches, which costs more in QuickJS than most plugins' own work.
(module
  ;; The result of a call is at 0, and its arguments begin at 16.
  (memory (export "memory") 1)
  ;; The end of the arguments, and then of the bytes that the call has written.
  (global $top (mut i32) (i32.const 16))
  ;; The place of the next $read.
  (global $at (mut i32) (i32.const 0))

  ;; Makes room behind $top, with 64 more bytes for a few numbers, or for a vector that reaches over the end.
  (func $reserve (param $size i32)
    (local $missing i32)
    (local.set $missing
      (i32.sub
        (i32.shr_u (i32.add (i32.add (global.get $top) (local.get $size)) (i32.const 65599)) (i32.const 16))
        (memory.size)))
    (if (i32.gt_s (local.get $missing) (i32.const 0))
      (then (drop (memory.grow (local.get $missing))))))

  (func $allocate (param $size i32) (result i32)
    (call $reserve (local.get $size))
    (global.get $top)
    (global.set $top (i32.add (global.get $top) (local.get $size))))

  (func (export "realloc") (param i32 i32 i32) (param $size i32) (result i32)
    (call $allocate (local.get $size)))

  ;; Ends a call whose result is the bytes from $start to $top.
  (func $finish (param $start i32) (result i32)
    (i32.store (i32.const 0) (local.get $start))
    (i32.store (i32.const 4) (i32.sub (global.get $top) (local.get $start)))
    (global.set $top (i32.const 16))
    (i32.const 0))

  (func (export "encode") (param $start i32) (param i32) (result i32)
    (call $finish (local.get $start)))

  (func (export "ascii") (param $start i32) (param i32) (result i32)
    (local $at i32)
    (local.set $at (local.get $start))
    (loop $next
      (v128.store (local.get $at) (v128.and (v128.load (local.get $at)) (i8x16.splat (i32.const 127))))
      (br_if $next (i32.lt_u (local.tee $at (i32.add (local.get $at) (i32.const 16))) (global.get $top))))
    (call $finish (local.get $start)))

  (func (export "equal") (param $a i32) (param $length i32) (param $b i32) (param $other i32) (result i32)
    (global.set $top (i32.const 16))
    (if (i32.ne (local.get $length) (local.get $other)) (then (return (i32.const 0))))
    (loop $next
      (if (i32.eqz (local.get $length)) (then (return (i32.const 1))))
      (local.set $length (i32.sub (local.get $length) (i32.const 1)))
      (br_if $next
        (i32.eq
          (i32.load8_u (i32.add (local.get $a) (local.get $length)))
          (i32.load8_u (i32.add (local.get $b) (local.get $length))))))
    (i32.const 0))

  ;; Reads a varint, or skips a varlong.
  (func $read (result i32)
    (local $byte i32)
    (local $shift i32)
    (local $value i32)
    (loop $next
      (local.set $byte (i32.load8_u (global.get $at)))
      (global.set $at (i32.add (global.get $at) (i32.const 1)))
      (local.set $value
        (i32.or (local.get $value) (i32.shl (i32.and (local.get $byte) (i32.const 127)) (local.get $shift))))
      (local.set $shift (i32.add (local.get $shift) (i32.const 7)))
      (br_if $next (i32.ge_u (local.get $byte) (i32.const 128))))
    (i32.xor
      (i32.shr_u (local.get $value) (i32.const 1))
      (i32.sub (i32.const 0) (i32.and (local.get $value) (i32.const 1)))))

  ;; Skips a length and as many bytes, and returns the length.
  (func $field (result i32)
    (local $length i32)
    (if (i32.gt_s (local.tee $length (call $read)) (i32.const 0))
      (then (global.set $at (i32.add (global.get $at) (local.get $length)))))
    (local.get $length))

  ;; Goes from the start of a record to its key, and returns the end of the record.
  (func $enter (result i32)
    (i32.add (call $read) (global.get $at))
    (global.set $at (i32.add (global.get $at) (i32.const 1)))
    (drop (call $read))
    (drop (call $read)))

  ;; Writes the rows that src/batch.ts reads.
  (func (export "index") (param $records i32) (param i32) (result i32)
    (local $rows i32)
    (local $row i32)
    (local $end i32)
    (local $length i32)
    (local $value i32)
    (local.set $rows (global.get $top))
    (global.set $at (local.get $records))
    (loop $next
      (if (i32.lt_u (global.get $at) (local.get $rows))
        (then
          (local.set $row (call $allocate (i32.const 24)))
          (local.set $end (call $enter))
          (i32.store offset=4 (local.get $row) (i32.sub (global.get $at) (local.get $records)))
          (drop (call $field))
          (i32.store offset=8 (local.get $row) (i32.sub (global.get $at) (local.get $records)))
          (local.set $length (call $field))
          (local.set $value (i32.sub (global.get $at) (local.get $length)))
          (i32.store offset=12 (local.get $row) (i32.sub (local.get $value) (local.get $records)))
          (i32.store offset=16 (local.get $row) (i32.sub (global.get $at) (local.get $records)))
          (i32.store offset=20 (local.get $row) (i32.sub (local.get $end) (local.get $records)))
          (i32.store (local.get $row)
            (select
              (i32.const 4)
              (i32.or (call $traits (local.get $value) (global.get $at)) (i32.gt_s (local.get $length) (i32.const 1024)))
              (i32.lt_s (local.get $length) (i32.const 0))))
          (global.set $at (local.get $end))
          (br $next))))
    (call $finish (local.get $rows)))

  (func $byte (param $value i32)
    (i32.store8 (global.get $top) (local.get $value))
    (global.set $top (i32.add (global.get $top) (i32.const 1))))

  ;; Writes a varint that is not negative.
  (func $write (param $value i32)
    (local.set $value (i32.shl (local.get $value) (i32.const 1)))
    (loop $next
      (if (i32.ge_u (local.get $value) (i32.const 128))
        (then
          (call $byte (i32.or (local.get $value) (i32.const 128)))
          (local.set $value (i32.shr_u (local.get $value) (i32.const 7)))
          (br $next))))
    (call $byte (local.get $value)))

  (func $append (param $start i32) (param $length i32)
    (memory.copy (call $allocate (local.get $length)) (local.get $start) (local.get $length)))

  ;; Writes the body of the record that was entered, with another value.
  (func $body (param $value i32) (param $length i32) (param $end i32)
    (local $key i32)
    (local $key_length i32)
    (local $headers_length i32)
    (local.set $key (global.get $at))
    (drop (call $field))
    (local.set $key_length (i32.sub (global.get $at) (local.get $key)))
    (drop (call $field))
    (local.set $headers_length (i32.sub (local.get $end) (global.get $at)))
    (call $write
      (i32.add
        (i32.add (local.get $key_length) (local.get $headers_length))
        ;; The value, and the bytes of its length.
        (i32.add (local.get $length) (i32.div_u (i32.sub (i32.const 39) (i32.clz (local.get $length))) (i32.const 7)))))
    (call $append (local.get $key) (local.get $key_length))
    (call $write (local.get $length))
    (call $append (local.get $value) (local.get $length))
    (call $append (global.get $at) (local.get $headers_length)))

  ;; Returns the number of bytes before the next zero.
  (func $measure (param $start i32) (result i32)
    (local $at i32)
    (local $zeros i32)
    (local.set $at (i32.sub (local.get $start) (i32.const 16)))
    (loop $next
      (local.set $at (i32.add (local.get $at) (i32.const 16)))
      (local.set $zeros (i8x16.bitmask (i8x16.eq (v128.load (local.get $at)) (v128.const i64x2 0 0))))
      (br_if $next (i32.eqz (local.get $zeros))))
    (i32.sub (i32.add (local.get $at) (i32.ctz (local.get $zeros))) (local.get $start)))

  ;; Follows the steps of src/results.ts, of which there is at least one.
  (func (export "pack") (param $records i32) (param i32) (param $step i32) (param i32) (param $delta i32) (result i32)
    (local $outputs i32)
    (local $end i32)
    (local $length i32)
    (local $first i32)
    (call $byte (i32.const 0))
    (local.set $outputs (global.get $top))
    (global.set $at (local.get $records))
    (loop $next
      (local.set $end (call $enter))
      (local.set $length (call $measure (local.get $step)))
      (local.set $first (i32.load8_u (local.get $step)))
      (if (i32.ne (local.get $first) (i32.const 1))
        (then
          (call $reserve (i32.const 0))
          (call $byte (i32.ne (local.get $first) (i32.const 2)))
          (call $write (local.get $delta))
          (local.set $delta (i32.const 0))
          (if (i32.ne (local.get $first) (i32.const 2))
            (then (call $body (local.get $step) (local.get $length) (local.get $end))))))
      (local.set $delta (i32.add (local.get $delta) (i32.const 1)))
      (global.set $at (local.get $end))
      (local.set $step (i32.add (i32.add (local.get $step) (local.get $length)) (i32.const 1)))
      (br_if $next (i32.lt_u (local.get $step) (local.get $outputs))))
    (call $finish (local.get $outputs)))

  ;; Returns none for bytes that are not UTF-8, because such a string would trap.
  (func (export "decode") (param $at i32) (param $length i32) (result i32)
    (local $end i32)
    (local $step i32)
    (global.set $top (i32.const 16))
    (i32.store (i32.const 4) (local.get $at))
    (i32.store (i32.const 8) (local.get $length))
    (local.set $end (i32.add (local.get $at) (local.get $length)))
    (v128.store (local.get $end) (v128.const i64x2 0 0))
    (loop $next
      ;; Skips up to 16 bytes of ASCII, or else one character.
      (local.set $step (i32.ctz (i32.or (i8x16.bitmask (v128.load (local.get $at))) (i32.const 0x10000))))
      (if (i32.eqz (local.get $step))
        (then (local.set $step (call $character (i32.load (local.get $at))))))
      (local.set $at (i32.add (local.get $at) (local.get $step)))
      (br_if $next (i32.and (i32.ne (local.get $step) (i32.const 0)) (i32.lt_u (local.get $at) (local.get $end)))))
    (i32.store (i32.const 0) (i32.ne (local.get $step) (i32.const 0)))
    (i32.const 0))

  (func (export "has-long-integer") (param $at i32) (param i32) (result i32)
    (i32.shr_u (call $traits (local.get $at) (global.get $top)) (i32.const 1))
    (global.set $top (i32.const 16)))

  ;; Returns 1 if the bytes are not all ASCII, plus 2 if they have a long integer.
  (func $traits (param $start i32) (param $end i32) (result i32)
    (local $at i32)
    (local $byte i32)
    (local $digits i32)
    (local $bits i32)
    (local.set $at (local.get $start))
    (loop $next
      (if (i32.lt_u (local.get $at) (local.get $end))
        (then
          (local.set $byte (i32.load8_u (local.get $at)))
          (local.set $bits (i32.or (local.get $bits) (local.get $byte)))
          (if (i32.lt_u (i32.sub (local.get $byte) (i32.const 0x30)) (i32.const 10))
            (then
              (if (i32.eq (local.tee $digits (i32.add (local.get $digits) (i32.const 1))) (i32.const 16))
                (then
                  ;; The byte before the digits. Before the first one there is a length, which must not count.
                  (local.set $byte (i32.load8_u (i32.sub (local.get $at) (i32.const 16))))
                  (if (i32.or
                        (i32.eq (i32.sub (local.get $at) (i32.const 15)) (local.get $start))
                        (i32.and (i32.ne (local.get $byte) (i32.const 0x2e)) (i32.ne (local.get $byte) (i32.const 0x22))))
                    (then (local.set $bits (i32.or (local.get $bits) (i32.const 256))))))))
            (else (local.set $digits (i32.const 0))))
          (local.set $at (i32.add (local.get $at) (i32.const 1)))
          (br $next))))
    (i32.shr_u (local.get $bits) (i32.const 7)))

  ;; Returns the length of the character with which these four bytes begin, or 0 if it is not valid.
  (func $character (param $bytes i32) (result i32)
    (local $lead i32)
    ;; The first two bytes, big-endian. They show overlong forms, surrogates, and numbers above U+10FFFF.
    (local.set $lead
      (i32.or
        (i32.shl (i32.and (local.get $bytes) (i32.const 0xff)) (i32.const 8))
        (i32.and (i32.shr_u (local.get $bytes) (i32.const 8)) (i32.const 0xff))))
    (if (i32.eq (i32.and (local.get $bytes) (i32.const 0xc0e0)) (i32.const 0x80c0))
      (then (return (i32.mul (i32.const 2) (i32.ge_u (local.get $lead) (i32.const 0xc280))))))
    (if (i32.eq (i32.and (local.get $bytes) (i32.const 0xc0c0f0)) (i32.const 0x8080e0))
      (then
        (return
          (i32.mul (i32.const 3)
            (i32.and
              (i32.ge_u (local.get $lead) (i32.const 0xe0a0))
              (i32.ne (i32.and (local.get $lead) (i32.const 0xffe0)) (i32.const 0xeda0)))))))
    (i32.mul (i32.const 4)
      (i32.and
        (i32.eq (i32.and (local.get $bytes) (i32.const 0xc0c0c0f8)) (i32.const 0x808080f0))
        (i32.and (i32.ge_u (local.get $lead) (i32.const 0xf090)) (i32.lt_u (local.get $lead) (i32.const 0xf490)))))))
