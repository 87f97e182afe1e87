#!/usr/bin/env bash
# Runs the test suites of other clients against the broker at $BOOTSTRAP, and writes their results into CONFORMANCE.md.
#
#   BOOTSTRAP=127.0.0.1:9092 tests/clients/conformance/run.sh [--gate] [--part K/N] [SUITE ...]
#
# The broker needs num.partitions=4: librdkafka's tests count on it.
#
# Suites: franz-go librdkafka librdkafka-consumer java-consumer kafka-python kafka-tools kafka-streams kafka-connect;
# without arguments, all of them. A run of some suites changes only their part of the page. With --gate, each suite runs
# a fixed part that takes little time, and the page stays as it is. --part runs each Nth suite, from the Kth on.
#
# expected.md has the failures that are known. The last line is "N passed, N failed" without them, and the exit code is 0
# only if nothing else failed.
set -uo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
export BOOTSTRAP=${BOOTSTRAP:-127.0.0.1:9092}
export CLIENTS_CACHE=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/millstream-clients}
# shellcheck source=../../support/patience.sh
. "$here/../../support/patience.sh"
suite_seconds_max=${SUITE_SECONDS_MAX:-$((wait_max * 6))}
page=(--page "$here/../../../CONFORMANCE.md")
if [ "${1:-}" = --gate ]; then
  export GATE=1
  page=()
  shift
fi
share=
if [ "${1:-}" = --part ]; then
  share=${2:?--part needs K/N}
  shift 2
fi

all=(franz-go librdkafka librdkafka-consumer java-consumer kafka-python kafka-tools kafka-streams kafka-connect)
suites=("$@")
[ ${#suites[@]} -gt 0 ] || suites=("${all[@]}")
# shellcheck source=../../support/part.sh
. "$here/../../support/part.sh"
keep_part "$share" suites
for suite in "${suites[@]}"; do
  if [[ " ${all[*]} " != *" $suite "* ]]; then
    echo "no suite named $suite; there are: ${all[*]}" >&2
    exit 2
  fi
done
host=${BOOTSTRAP%%,*}
if ! (exec 3<> "/dev/tcp/${host%:*}/${host##*:}") 2> /dev/null; then
  echo "can't reach $host: start a broker there, or set BOOTSTRAP" >&2
  exit 2
fi
mkdir -p "$CLIENTS_CACHE"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for suite in "${suites[@]}"; do
  echo "== $suite"
  started=$SECONDS
  RESULTS=$work/$suite.json timeout --kill-after=10 "$suite_seconds_max" "$here/$suite"
  echo "-- $suite: $((SECONDS - started)) s"
done
"$here/report.py" write "${page[@]}" "$work" "${suites[@]}"
