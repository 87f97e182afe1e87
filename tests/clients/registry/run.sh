#!/usr/bin/env bash
# Clients of the schema registry at $MILLSTREAM_ADMIN: the serializers of confluent-kafka-python, and franz-go's
# package sr.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../lib.sh
. "$here/../lib.sh"
cache=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/millstream-clients}
export REGISTRY_URL=http://${MILLSTREAM_ADMIN:?the address of an admin listener}/registry

test_python() {
  local venv=$cache/registry-python
  if ! cmp -s "$here/requirements.txt" "$venv/requirements.txt"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install -q -r "$here/requirements.txt"
    cp "$here/requirements.txt" "$venv/requirements.txt"
  fi
  PYTHONDONTWRITEBYTECODE=1 "$venv/bin/pytest" -q -p no:cacheprovider --tb=short "$here"
}

test_franz_go() {
  # The program stays in the cache: go takes a while to build it on a machine whose own build cache is empty.
  local program
  program=$cache/registry-go-$(cat "$here"/go/* | cksum | tr ' ' -)
  [ -x "$program" ] || (cd "$here/go" && go build -buildvcs=false -o "$program" .)
  "$program" "$REGISTRY_URL" "$(fresh)"
}

run_tests "$@"
