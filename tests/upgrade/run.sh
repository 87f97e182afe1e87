#!/usr/bin/env bash
# Upgrades three brokers under load, from the last release to $MILLSTREAM: see rolling.py.
#
#   MILLSTREAM=target/debug/millstream tests/upgrade/run.sh
#
# The first run builds that release from git's history, and keeps its binary in the user's cache directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=../clients/lib.sh
. tests/clients/lib.sh
# shellcheck source=../../packaging/tools.sh
. packaging/tools.sh

release=0.4 commit=7163887d6344bf36390f4ba24688d707970cdad5
old=$cache/millstream-$commit
new=$(find_millstream)

build_old() {
  local target=${CARGO_TARGET_DIR:-target} name
  mkdir -p "$cache"
  # Not in /tmp, which may be in memory.
  work=$(mktemp -d "$old.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  # With the present time, so that cargo takes none of our crates for compiled.
  git archive "$commit" | tar --extract --touch -C "$work"
  # A copy lends the compiled dependencies. In the directory itself, the old binary and plugins would replace the new ones.
  if [ -f "$target/CACHEDIR.TAG" ]; then
    mkdir "$work/target"
    for name in CACHEDIR.TAG debug guests; do
      [ ! -e "$target/$name" ] || cp -a --reflink=auto "$target/$name" "$work/target"
    done
  fi
  (cd "$work" && env -u RUSTC_WORKSPACE_WRAPPER CARGO_TARGET_DIR="$work/target" cargo build --locked --bin millstream)
  mv "$work/target/debug/millstream" "$old"
  rm -rf "$work"
}

if [ ! -x "$old" ]; then
  if ! git cat-file -e "$commit" 2> /dev/null; then
    [ "$(git rev-parse --is-shallow-repository)" = true ] || fail "release $release, commit $commit, is not in the history"
    echo "skipped: the upgrade from $release needs the history, and this clone is shallow; run git fetch --unshallow"
    exit
  fi
  build_old
fi
python_tool upgrade "$(grep '^confluent-kafka' tests/clients/python/requirements.txt)"
PYTHONDONTWRITEBYTECODE=1 python3 tests/upgrade/rolling.py "$old" "$new"
