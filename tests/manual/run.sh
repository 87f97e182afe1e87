#!/usr/bin/env bash
# Checks the manual: its links, its site, its generated pages, and the commands of the tutorial and the README.
#
#   MILLSTREAM=target/debug/millstream tests/manual/run.sh [PART_OF_A_TEST_NAME ...]
#
# With MILLSTREAM_UPDATE=1, it rewrites the generated pages.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../clients/lib.sh
. "$here/../clients/lib.sh"
MILLSTREAM=$(realpath "$(find_millstream)")
export MILLSTREAM PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$here/../connectors
# The tutorial's plugins are built as a reader builds them.
unset CARGO_TARGET_DIR RUSTC_WORKSPACE_WRAPPER RUSTFLAGS

version=0.5.2
tools=${XDG_CACHE_HOME:-$HOME/.cache}/millstream-ci/mdbook-$version
PATH=$tools/bin:$PATH
command -v mdbook > /dev/null ||
  { command -v micromamba && micromamba create -y -q -p "$tools" -c conda-forge "mdbook=$version"; } ||
  cargo install mdbook --version "$version" --locked --quiet --debug --root "$tools"
exec python3 "$here/manual.py" "$@"
