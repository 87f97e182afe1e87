#!/usr/bin/env bash
# Checks the console's code, and drives Chromium through it, against nodes of the binary $MILLSTREAM.
#
#   tests/console/run.sh                  # the checks and all tests
#   tests/console/run.sh --gate           # the checks, and the tests that .ci/run has time for
#   tests/console/run.sh topics groups    # only these tests
#
# It needs Node.js 26 or later, and installs Chromium and kcat with apt-get, and the npm packages, if they are missing.
set -euo pipefail
cd "$(dirname "$0")/../.."

packages=()
command -v "${CHROMIUM:-/usr/bin/chromium}" >/dev/null || packages+=(chromium fonts-dejavu-core)
command -v kcat >/dev/null || packages+=(kcat)
if [ ${#packages[@]} -gt 0 ]; then
    sudo=$([ "$(id -u)" = 0 ] || echo sudo)
    $sudo apt-get update -qq
    $sudo apt-get install -y -qq --no-install-recommends "${packages[@]}"
fi
node/console/install.sh

if [ $# = 0 ]; then
    node/console/check.sh
    files=(tests/console/*.test.js)
elif [ "$1" = --gate ]; then
    node/console/check.sh
    mapfile -t files < <(printf '%s\n' tests/console/*.test.js | grep -vE '/(graph|groups|history|register|sorting)\.')
    echo "skipped: graph, groups, history, register and sorting: --gate leaves them out"
else
    files=()
    for name; do files+=("tests/console/$name.test.js"); done
fi
# Each file has its own nodes and browser, and waits much of its time.
node --test --test-reporter=spec --test-concurrency=2 "${files[@]}"
