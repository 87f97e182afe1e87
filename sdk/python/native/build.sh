#!/usr/bin/env bash
# Compiles speedups.c with clang and lld. The result is checked in, so that a plugin's build needs no C compiler.
# It holds the hash of its sources, by which tests/sdk/python.sh notices a stale one.
set -euo pipefail
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Older versions of clang make position-independent code only for this target. Nothing of Emscripten is used.
clang --target=wasm32-unknown-emscripten -O3 -Wall -Werror -fPIC -ffreestanding -fvisibility=default \
  -DSOURCES="\"$(cat abi.h speedups.c | sha256sum | cut -d ' ' -f 1)\"" -c speedups.c -o "$work/speedups.o"
wasm-ld --shared --experimental-pic --allow-undefined --strip-all "$work/speedups.o" -o "$work/speedups.wasm"
# The files that `plugin new` writes are texts.
base64 < "$work/speedups.wasm" > ../millstream_build/speedups.wasm.base64
