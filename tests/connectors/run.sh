#!/usr/bin/env bash
# Tests the connectors and the schema registry with real servers and clients.
#
#   MILLSTREAM=target/debug/millstream tests/connectors/run.sh [--gate] [--part K/N] [NAME[:TEST,...][@VERSION] ...]
#
# NAME is a script of this directory that calls `run_tests`; without names, all of them run. TEST is a part of a test's
# name. Each script starts its own nodes and servers on free loopback ports. --gate runs the part that .ci/run has time
# for. $PYTHON names an interpreter that has requirements.txt; otherwise they are installed into $CLIENTS_CACHE.
# VERSION is a major version of PostgreSQL, which micromamba installs from conda-forge. --part runs each Nth
# script, from the Kth on.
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
share=
if [ "${1:-}" = --part ]; then
  share=${2:?--part needs K/N}
  shift 2
fi
names=("$@")
if [ $# -eq 0 ]; then
  mapfile -t names < <(grep -l '^ *run_tests(' "$here"/*.py | sed 's|.*/||; s|\.py$||')
  # `languages` builds too many plugins for one part, so its tests count as scripts, two at a time.
  if [ -n "$share" ]; then
    mapfile -t names < <(printf '%s\n' "${names[@]}" | grep -vx languages
      sed -n 's/^def \(test_\w*\).*/\1/p' "$here/languages.py" | xargs -n 2 | sed 's/ /,/; s/^/languages:/')
  fi
  if ! command -v micromamba > /dev/null; then
    skip "PostgreSQL 13 and 18" "they come from conda-forge, and this machine has no micromamba"
  elif [ ${#part[@]} -gt 0 ]; then
    names+=(postgres_publications@18)
  else
    names+=("postgres_publications:generated,leftovers,identity,clean_up@18" "postgres_failover:clean,fork@18")
    for version in 13 18; do
      names+=("postgres_changes:types,each_kind@$version" "postgres_altered:after_a_pause@$version")
      names+=("postgres_sink:add_up,without_loss@$version" "postgres_copy:enforced,any_order@$version")
      names+=("postgres_publications:outlasts,unlogged,replace_the_key@$version")
    done
  fi
fi
# shellcheck source=../support/part.sh
. "$here/../support/part.sh"
keep_part "$share" names

suite_seconds_max=${SUITE_SECONDS_MAX:-$((wait_max * 3))}
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
# lane [NAME]: runs the scripts that no other lane has taken, or only this one.
lane() {
  local at name started suite version words
  for at in "${!names[@]}"; do
    [ $# -eq 0 ] || [ "$1" = "${names[$at]}" ] || continue
    mkdir "$logs/$at" 2> /dev/null || continue
    name=${names[$at]} started=$SECONDS
    IFS=@ read -r suite version <<< "$name"
    IFS=:, read -r -a words <<< "$suite"
    echo "== $name"
    POSTGRES_VERSION=${version:-${POSTGRES_VERSION:-}} timeout --kill-after=20 "$suite_seconds_max" \
      "$PYTHON" "$here/${words[0]}.py" "${part[@]}" "${words[@]:1}" && touch "$logs/$at/passed"
    echo "-- $name: $((SECONDS - started)) s"
  done
}
# The scripts mostly wait for their servers, so two run at a time. `trimming` waits for periodic work.
touch "$logs/second" "$logs/third"
if [ ${#names[@]} -gt 1 ]; then
  lane > "$logs/second" 2>&1 &
  lane trimming > "$logs/third" 2>&1 &
fi
lane
wait
cat "$logs/second" "$logs/third"
failed=()
for at in "${!names[@]}"; do [ -e "$logs/$at/passed" ] || failed+=("${names[$at]}"); done
[ ${#failed[@]} -eq 0 ] || { echo "failed: ${failed[*]}"; exit 1; }
