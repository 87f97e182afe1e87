#!/usr/bin/env bash
# Tests the connectors and the schema registry with real servers and clients.
#
#   MILLSTREAM=target/debug/millstream tests/connectors/run.sh [--gate] [NAME[:TEST] ...]
#
# NAME is a script of this directory that calls `run_tests`; without names, all of them run. TEST is a part of a test's
# name. Each script starts its own nodes and servers on free loopback ports. --gate runs the part that .ci/run has time
# for. $PYTHON names an interpreter that has requirements.txt; otherwise they are installed into $CLIENTS_CACHE.
set -uo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../clients/lib.sh
. "$here/../clients/lib.sh"
MILLSTREAM=$(realpath "$(find_millstream)") || exit 2
export MILLSTREAM PYTHONDONTWRITEBYTECODE=1

if [ -z "${PYTHON:-}" ]; then
  venv=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/millstream-clients}/connectors
  if ! cmp -s "$here/requirements.txt" "$venv/requirements.txt"; then
    python3 -m venv --clear "$venv" && "$venv/bin/pip" install -q -r "$here/requirements.txt" || exit 1
    cp "$here/requirements.txt" "$venv/requirements.txt"
  fi
  PYTHON=$venv/bin/python
fi

part=()
if [ "${1:-}" = --gate ]; then
  part=(--gate)
  shift
fi
names=("$@")
[ $# -gt 0 ] || mapfile -t names < <(grep -l '^ *run_tests(' "$here"/*.py | sed 's|.*/||; s|\.py$||')

failed=()
for name in "${names[@]}"; do
  echo "== $name"
  started=$SECONDS
  IFS=: read -r script test <<< "$name"
  timeout --kill-after=20 "${SUITE_SECONDS_MAX:-1800}" "$PYTHON" "$here/$script.py" "${part[@]}" ${test:+"$test"} ||
    failed+=("$name")
  echo "-- $name: $((SECONDS - started)) s"
done
[ ${#failed[@]} -eq 0 ] || { echo "failed: ${failed[*]}"; exit 1; }
