;; Converts between bytes and text. QuickJS has no TextDecoder, but its bindings read and write the strings of WIT in native
;; code. So `decode` and `encode` return their argument under the other type: see `text` in engine.wit.
(module
  ;; The result of a call is at 0, and its argument at 16.
  (memory (export "memory") 1)

  (func (export "realloc") (param i32 i32 i32) (param $size i32) (result i32)
    (local $missing i32)
    ;; 48 more bytes: the result, and the zeros that `decode` puts behind the argument.
    (local.set $missing
      (i32.sub (i32.shr_u (i32.add (local.get $size) (i32.const 65584)) (i32.const 16)) (memory.size)))
    (if (i32.gt_s (local.get $missing) (i32.const 0))
      (then (drop (memory.grow (local.get $missing)))))
    (i32.const 16))

  (func (export "encode") (param $at i32) (param $length i32) (result i32)
    (i32.store (i32.const 0) (local.get $at))
    (i32.store (i32.const 4) (local.get $length))
    (i32.const 0))

  ;; Returns none for bytes that are not UTF-8, because such a string would trap.
  (func (export "decode") (param $at i32) (param $length i32) (result i32)
    (local $end i32)
    (local $step i32)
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

  ;; See `hasLongInteger` in src/platform.ts. In QuickJS, this search takes longer than JSON.parse.
  (func (export "has-long-integer") (param $at i32) (param $length i32) (result i32)
    (local $end i32)
    (local $byte i32)
    (local $digits i32)
    (local.set $end (i32.add (local.get $at) (local.get $length)))
    (loop $next
      (local.set $byte (i32.load8_u (local.get $at)))
      (local.set $digits
        (select
          (i32.add (local.get $digits) (i32.const 1))
          ;; After a point or a quote, the count begins at the lowest number.
          (i32.shl
            (i32.or (i32.eq (local.get $byte) (i32.const 0x2e)) (i32.eq (local.get $byte) (i32.const 0x22)))
            (i32.const 31))
          (i32.lt_u (i32.sub (local.get $byte) (i32.const 0x30)) (i32.const 10))))
      (local.set $at (i32.add (local.get $at) (i32.const 1)))
      (br_if $next (i32.and (i32.ne (local.get $digits) (i32.const 16)) (i32.lt_u (local.get $at) (local.get $end)))))
    (i32.eq (local.get $digits) (i32.const 16)))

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
