#!/usr/bin/env bash
# From an empty directory to a live plugin, in each language and role: new, build, test, deploy, and what comes out.
#
#   MILLSTREAM=/path/to/millstream BOOTSTRAP=127.0.0.1:9092 MILLSTREAM_ADMIN=127.0.0.1:9644 \
#     tests/languages/run.sh [--gate | --part K/N | LANGUAGE[-ROLE] ...]
#
# Languages: rust js python c go. Roles: transform count source sink, and the others that are listed below, whose files are
# in LANGUAGE/ROLE. Without arguments, all of them run. tests/connectors/languages.py compares the languages through faults.
# --part runs each Nth plugin, from the Kth on.
# --gate is the part that .ci/run has time for: one plugin in each language, each role at least once, and a small input.
# Toolchains are installed with their own package managers. The last line is "N passed, N failed, N skipped"; the exit code
# is 0 only if nothing failed.
set -uo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
. "$root/tests/clients/lib.sh"
export MILLSTREAM=${MILLSTREAM:?is the binary to test}
export MILLSTREAM_BOOTSTRAP=${BOOTSTRAP:-127.0.0.1:9092} MILLSTREAM_ADMIN=${MILLSTREAM_ADMIN:-127.0.0.1:9644}
# A project's build is its own: nothing of the build around this one shapes it.
unset CARGO_TARGET_DIR RUSTC_WORKSPACE_WRAPPER RUSTFLAGS "${!CARGO_PROFILE_@}"

roles=(transform count source sink)
all=({rust,js}-{transform,count,source,sink} js-{webhook,schemas,faults,libraries,values,visits}
  python-{transform,count,source,sink,webhook,redis,faults,libraries,values}
  {c,go}-{transform,count,source,sink} go-{faults,libraries})
is_gate=
if [ "${1:-}" = --gate ]; then
  is_gate=1
  set -- rust-transform js-sink python-count c-source go-transform
fi
share=
if [ "${1:-}" = --part ]; then
  share=${2:?--part needs K/N}
  shift 2
fi
wanted=("$@")
[ ${#wanted[@]} -gt 0 ] || wanted=("${all[@]}")
plugins=()
for one in "${wanted[@]}"; do
  case $one in
    *-*) plugins+=("$one") ;;
    *) plugins+=("${roles[@]/#/$one-}") ;;
  esac
done
# shellcheck source=../support/part.sh
. "$here/../support/part.sh"
keep_part "$share" plugins
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The catalogue of earthquakes where it is at hand, and the example's log otherwise.
input=${MILLSTREAM_TEST_DATA:+$(realpath -m "$MILLSTREAM_TEST_DATA/earthquakes.csv")} contains=,ML, mask=,NN,
if [ -n "$is_gate" ] || [ ! -f "$input" ]; then
  [ -n "$is_gate" ] || skip "the large input" "MILLSTREAM_TEST_DATA names no directory with earthquakes.csv"
  input=$root/examples/access-log/access.log contains=' 404 ' mask=Mozilla
fi
# The expected output of a template's plugin, computed without the plugin.
grep -F -e "$contains" "$input" | sed "s/$mask/***/g" > "$work/expected"
[ -s "$work/expected" ] || { echo "nothing in $input contains $contains" >&2; exit 2; }

tools_rust() { rustup --version; }
tools_js() { npm --version; }
tools_python() { python3 -c "import venv"; }
tools_go() { go version; }
tools_c() { install_packages clang lld wasi-libc libclang-rt-dev-wasm32; }
install_packages() {
  local packages=("$@") sudo
  sudo=$([ "$(id -u)" = 0 ] || echo sudo)
  dpkg -s "${packages[@]}" > /dev/null 2>&1 && return
  $sudo apt-get update -qq
  $sudo apt-get install -y -qq "${packages[@]}"
}

has_all() { observed=$("$MILLSTREAM" consume --topic "$1" --from beginning --until-end | wc -l); [ "$observed" -ge "$2" ]; }

# Checks the output of each role's plugin once it runs. The plugin's name is `name`.
does_transform() {
  sed -i "s/contains: error .*/contains: '$contains'/; s/mask: hunter2 .*/mask: '$mask'/" pipeline.yaml
  "$MILLSTREAM" plugin deploy
  "$MILLSTREAM" produce --topic "$name.in" < "$input"
  eventually has_all "$name.out" "$(wc -l < "$work/expected")"
  "$MILLSTREAM" consume --topic "$name.out" --from beginning --until-end > "$work/$name.out"
  cmp "$work/expected" "$work/$name.out"

  # The same in front of a topic, and behind one.
  sed -i "s/^topics:/topics:\n  $name.checked: {partitions: 1}/" pipeline.yaml
  cat >> pipeline.yaml <<EOF
ingests:
  check: {topic: $name.checked, plugin: $name, config: {contains: '$contains', mask: '$mask'}, budget_ms: 9000}
views:
  $name.seen: {from: $name.in, plugin: $name, config: {contains: '$contains', mask: '$mask'}, budget_ms: 9000}
EOF
  "$MILLSTREAM" plugin deploy
  "$MILLSTREAM" produce --topic "$name.checked" < "$input"
  local topic
  for topic in checked seen; do
    "$MILLSTREAM" consume --topic "$name.$topic" --from beginning --until-end > "$work/$name.$topic"
    cmp "$work/expected" "$work/$name.$topic"
  done
}

# Its stage stops in the middle, and a new instance goes on with the counts.
does_count() {
  local records=2000 input=$work/$name.in round
  seq "$records" | awk '{ print $1 % 97 ":" }' > "$input"
  "$MILLSTREAM" plugin deploy
  for round in 1 2; do
    "$MILLSTREAM" produce --topic "$name.in" --key-separator : < "$input"
    eventually has_all "$name.out" $((round * records))
    "$MILLSTREAM" pipeline pause "$name"
    "$MILLSTREAM" pipeline resume "$name"
  done
  "$MILLSTREAM" consume --topic "$name.out" --from beginning --until-end > "$work/$name.out"
  cat "$input" "$input" | awk '{ print ++count[$1] }' | cmp - "$work/$name.out"
  eventually has_count 96 40
}

# has_count KEY COUNT: the state can be read as soon as the stage has opened it.
has_count() { observed=$("$MILLSTREAM" state get "$name/count/counts" "$1"); [ "$observed" = "$2" ]; }

# It is swapped in the middle, and goes on where it was.
does_source() {
  sed -i 's/every_ms: 1000 .*/every_ms: 5/; s/# last: 100 .*/last: 20/' pipeline.yaml
  "$MILLSTREAM" plugin deploy
  eventually has_all "$name.out" 20
  sed -i 's/last: 20/last: 40/' pipeline.yaml
  "$MILLSTREAM" plugin deploy
  eventually has_all "$name.out" 40
  "$MILLSTREAM" consume --topic "$name.out" --from beginning --until-end > "$work/$name.out"
  seq -f 'tick %g' 40 | cmp - "$work/$name.out"
}

# The summaries of all polls or records say together what is in the input.
does_sink() {
  sed -i 's/at_most: 500 .*/at_most: 5000/' pipeline.yaml
  "$MILLSTREAM" plugin deploy
  "$MILLSTREAM" produce --topic "$name.in" < "$input"
  eventually sums_up "$name.out"
}

sums_up() {
  "$MILLSTREAM" consume --topic "$1" --from beginning --until-end | python3 -c '
import json, sys
polls = [json.loads(line) for line in sys.stdin]
lines = open(sys.argv[1], "rb").read().splitlines()
lengths = [len(line) for line in lines]
found = [sum(poll.get("records", 1) for poll in polls), sum(poll["bytes"] for poll in polls)]
assert found == [len(lines), sum(lengths)], found
assert max(poll.get("longest", poll["bytes"]) for poll in polls) == max(lengths)' "$input"
}

# Two instances of one component share no random number.
does_faults() {
  local round
  sed -i "/config:\|contains:\|mask:/d; s|file: .*|file: $(sed -n 's/^component = //p' plugin.toml)|" pipeline.yaml
  "$MILLSTREAM" apply pipeline.yaml
  for round in 1 2; do
    "$MILLSTREAM" produce --topic "$name.in" --key-separator : <<< random:1
    eventually has_all "$name.out" "$round"
    "$MILLSTREAM" pipeline pause "$name"
    "$MILLSTREAM" pipeline resume "$name"
  done
  "$MILLSTREAM" consume --topic "$name.out" --from beginning --until-end > "$work/$name.out"
  [ -z "$(tr ' ,' '\n' < "$work/$name.out" | sort | uniq -d)" ]
}

# A sink that calls a host, which this is.
does_webhook() {
  local received=$work/$name.received port
  python3 "$here/webhook/server.py" "$received" "$work/$name.port" &
  trap 'kill $! 2>/dev/null || true' EXIT
  eventually test -s "$work/$name.port"
  port=$(cat "$work/$name.port")
  sed -i "s|at_most: 500 .*|url: http://127.0.0.1:$port/hook|; s|^    to: .*||
    s|^    file: .*|&\n    grants: {http: ['http://127.0.0.1:$port']}|" pipeline.yaml
  "$MILLSTREAM" plugin deploy
  "$MILLSTREAM" produce --topic "$name.in" < "$input"
  eventually delivered "$received"
}

delivered() { [ "$(wc -l < "$1")" -ge "$(wc -l < "$input")" ] && cmp "$input" "$1"; }

# A transform that reads the registry.
does_schemas() {
  sed -i '/config:\|contains:\|mask:/d' pipeline.yaml
  echo '"long"' > number.avsc
  "$MILLSTREAM" schema register "$name-value" number.avsc
  "$MILLSTREAM" plugin deploy
  printf '%s\n' "$name-value" "$name-unknown" | "$MILLSTREAM" produce --topic "$name.in"
  eventually has_all "$name.out" 2
  "$MILLSTREAM" consume --topic "$name.out" --from beginning --until-end > "$work/$name.out"
  printf '%s\n' 'avro "long"' not-found | cmp - "$work/$name.out"
}

# The example with TCP, and a real Redis.
does_redis() {
  local port
  install_packages redis-server
  port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
  sed -i "s/6379/$port/g" pipeline.yaml
  if "$MILLSTREAM" validate --connect pipeline.yaml > "$work/$name.check"; then return 1; fi
  grep 'connection refused' "$work/$name.check"
  redis-server --bind 127.0.0.1 --port "$port" --save '' --dir "$work" > /dev/null &
  trap 'kill $! 2>/dev/null || true' EXIT
  eventually redis-cli -p "$port" ping
  "$MILLSTREAM" validate --connect pipeline.yaml
  "$MILLSTREAM" apply pipeline.yaml
  "$MILLSTREAM" produce --topic "$name.in" < "$input"
  eventually in_redis "$port"
}

in_redis() {
  redis-cli -p "$1" --raw lrange events 0 -1 | cmp "$input" - &&
    [[ $("$MILLSTREAM" status) == *"connected, length $(wc -l < "$input")"* ]]
}

# From nothing to a live plugin, and what it makes of the input.
goes_live() {
  local language=${1%-*} role=${1#*-} name=$1-$run_id
  "tools_$language"
  cd "$work"
  "$MILLSTREAM" plugin new "$name" --lang "$language" --role "$(sed -E 's/webhook|redis/sink/; s/schemas|faults|libraries|values|visits/transform/' <<< "$role")"
  cd "$name"
  if [ -d "$here/$language/$role" ]; then
    rm -f plugin.ts
    cp -r "$here/$language/$role/." .
  fi
  if [ "$role" = webhook ]; then
    cp "$here/webhook/cases.yaml" cases/summary.yaml
    # These plugins poll by themselves.
    sed -i '/^    queue:/d' pipeline.yaml
  elif [ "$1" = js-values ]; then
    npm pkg set 'millstream.locales[]=de-DE'
    TZ=UTC LC_ALL=en_US.UTF-8 node cases.js > cases/filter.yaml
  elif [ "$1" = python-values ]; then
    TZ=UTC PYTHONPATH=millstream-sdk python3 cases.py > cases/filter.yaml
  elif [ "$role" = redis ]; then
    cp "$root/examples/redis-sink/plugin.py" .
    sed "s/redis-sink/$name/g" "$root/examples/redis-sink/pipeline.yaml" > pipeline.yaml
  fi
  # The projects in Rust share their compiled dependencies.
  if [ "$language" = rust ]; then mkdir -p "$work/target" && ln -s "$work/target" .; fi
  time "$MILLSTREAM" plugin build
  [[ $role == redis || $role == schemas ]] || "$MILLSTREAM" plugin test
  if [[ $role == libraries || $role == values || $role == visits ]]; then return; fi
  "does_$role"
  "$MILLSTREAM" pipeline delete "$name"
}

for plugin in "${plugins[@]}"; do
  eval "test_${plugin/-/_}() { goes_live $plugin; }"
done

# Two lanes at a time: Python's takes about as long as those of all others, most of it in compilers of one thread each.
lane() {
  local name=$1 tests
  shift
  tests=("${@/#/test_}")
  COUNTS=$work/counts-$name run_tests "${tests[@]/-/_}" > "$work/lane-$name" 2>&1
}
python=() others=()
for plugin in "${plugins[@]}"; do
  if [[ $plugin == python-* ]]; then python+=("$plugin"); else others+=("$plugin"); fi
done
echo "0 0" | tee "$work/counts-python" > "$work/counts-others"
touch "$work/lane-python" "$work/lane-others"
if [ ${#python[@]} -gt 0 ]; then lane python "${python[@]}" & fi
if [ ${#others[@]} -gt 0 ]; then lane others "${others[@]}" & fi
wait
cat "$work/lane-others" "$work/lane-python"
read -r passed failed < <(cat "$work"/counts-* | awk '{ passed += $1; failed += $2 } END { print passed, failed }')
skipped=0
[ -z "$is_gate" ] || skipped=$((${#all[@]} - ${#plugins[@]}))
echo "$passed passed, $failed failed, $skipped skipped"
[ "$failed" -eq 0 ] && [ "$passed" -eq ${#plugins[@]} ]
