#!/usr/bin/env bash
# Checks the console's code: its types against the API of the binary $MILLSTREAM, lints, the format, and that
# app/vendor is what vendor.js writes.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PWD/node/console/node_modules/.bin:$PATH
node/console/install.sh

node tests/console/harness/openapi.js | openapi-typescript >node/console/types/openapi.d.ts

# All checks run, so that one run shows everything.
failed=0
tsc -p node/console || failed=1
eslint --config node/console/eslint.config.js node/console tests/console || failed=1
if ! prettier --config node/console/prettier.json --check '{node,tests}/console/**/*.{js,css}' '!**/vendor/**'; then
    echo "to format a file, run: node/console/node_modules/.bin/prettier --config node/console/prettier.json --write FILE"
    failed=1
fi
node node/console/vendor.js --check || failed=1
exit $failed
