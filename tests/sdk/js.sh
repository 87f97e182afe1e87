#!/usr/bin/env bash
# Checks the TypeScript SDK and its templates: packaging, linter, types and unit tests. It builds no component.
#
#   tests/sdk/js.sh [--fix]
#
# It works on a copy, and installs its tools into the user's cache directory. --fix formats the sources first.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
cd "$root"
sources=(sdk/js sdk/templates/js tests/languages/js)

manifest=$(node -p 'JSON.stringify({
  ...require("./sdk/js/test/package.json"), dependencies: require("./sdk/js/package.json").dependencies })')
tools=${XDG_CACHE_HOME:-$HOME/.cache}/millstream-ci/js-$(cksum <<< "$manifest" | cut -d ' ' -f 1)
if [ ! -f "$tools/installed" ]; then
  mkdir -p "$tools"
  echo "$manifest" > "$tools/package.json"
  (cd "$tools" && npm install --no-audit --no-fund --ignore-scripts && touch installed)
fi
PATH=$tools/node_modules/.bin:$PATH
lint() { biome check --error-on-warnings --indent-style=space --line-width=120 --json-formatter-enabled=false "$@"; }
# The linter would follow the link to the contract.
mapfile -t scripts < <(find "${sources[@]}" -name '*.[jt]s' -not -path '*/node_modules/*')
if [ "${1:-}" = --fix ]; then lint --write "${scripts[@]}"; else lint "${scripts[@]}"; fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# npm packs no symlinks, so a package is made from such a copy.
cp -rL --parents "${sources[@]}" "$work"
cp "$tools/package.json" "$work"
ln -s "$tools/node_modules" "$work"
cd "$work"

publint --strict --pack npm sdk/js
tsc --project sdk/js/test
tsx --tsconfig sdk/js/test/tsconfig.json --test --test-reporter=spec sdk/js/test/*.test.ts sdk/templates/js/*/*.test.ts
