#!/usr/bin/env bash
# Packages the Rust SDK, and uses the packages as somebody without this repository would: builds their documentation,
# and follows the example of its front page, from the files to the output of a node.
#
#   MILLSTREAM=target/debug/millstream tests/sdk/run.sh [--gate]
#
# --gate compiles nothing: it only makes the packages, and checks their files.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=../clients/lib.sh
. tests/clients/lib.sh
unset RUSTC_WORKSPACE_WRAPPER CARGO_TARGET_DIR

crates=(millstream-units millstream-value millstream-description millstream-record millstream-sdk-macros millstream-sdk)
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
work=$(mktemp -d)
trap 'stop_node; rm -rf "$work"' EXIT

options=()
[ "${1:-}" != --gate ] || options=(--no-verify)
cargo package --locked --allow-dirty --target-dir "$work/target" "${options[@]}" "${crates[@]/#/--package=}"
for crate in "${crates[@]}"; do
  tar -xzf "$work/target/package/$crate-$version.crate" -C "$work"
  cmp LICENSE "$work/$crate-$version/LICENSE"
  grep -q '^readme = "README.md"' "$work/$crate-$version/Cargo.toml"
done
sdk=$work/millstream-sdk-$version
diff -r --exclude README.md sdk/wit "$sdk/wit"
if grep -nE '\]\((\.\./|docs/|sdk/)' -r "$work"/millstream-* --include='*.rs' --include='*.md'; then
  echo "these links leave their package" >&2
  exit 1
fi
echo "ok   the packages have their license, their README and the contract"
[ "${1:-}" != --gate ] || { skip "the example of the front page" "--gate leaves it out"; exit 0; }

# block FENCE [N]: prints the Nth block of code on the front page that begins with this fence.
block() {
  sed -n 's|^//! \?||p' "$sdk/src/lib.rs" |
    awk -v fence="$1" -v n="${2:-1}" '/^```/ { inside = $0 == "```" fence && ++seen == n; next } inside'
}

MILLSTREAM=$(realpath "$(find_millstream)")
export MILLSTREAM
mkdir -p "$work/plugin/src"
cp rust-toolchain.toml "$work/plugin"
cd "$work/plugin"
block no_run > src/lib.rs
block yaml > pipeline.yaml
{
  block toml
  echo '[patch.crates-io]'
  for crate in "${crates[@]}"; do echo "$crate.path = \"../$crate-$version\""; done
} > Cargo.toml
bash -e <(block sh 1)
RUSTDOCFLAGS='-D warnings' cargo doc --no-deps "${crates[@]/#/--package=}"
echo "ok   the example and the documentation are built from the packages"

start_on_free_ports "$work/log" "$work/data"
export MILLSTREAM_BOOTSTRAP=$kafka MILLSTREAM_ADMIN=$admin
mkdir "$work/bin"
ln -s "$MILLSTREAM" "$work/bin/millstream"
equal "ada 130" "$(PATH=$work/bin:$PATH timeout "$wait_max" bash -e <(block sh 2) | tail -n 1)" "the example's output"
echo "ok   the example runs on a node"
