# shellcheck shell=bash
# Helpers for the suites that are shell scripts. A test is a function named test_...; run_tests runs them all,
# each in a shell of its own that stops at the first command that fails, and shows the output of those that do.
# shellcheck source=tests/support/node.sh
. "${BASH_SOURCE[0]%/*}/../support/node.sh"

run_id=$(printf '%04x%04x' "$RANDOM" "$RANDOM")

# A topic or group name that no other test and no other run uses.
fresh() { printf 'compat-%s-%s-%s' "${FUNCNAME[1]#test_}" "$run_id" "${1:-t}"; }

# equal EXPECTED ACTUAL [WHAT]
equal() {
  [ "$1" == "$2" ] && return 0
  printf '%s: expected\n%s\nand got\n%s\n' "${3:-value}" "$1" "$2"
  return 1
}

# matches REGEX TEXT
matches() {
  [[ $2 =~ $1 ]] && return 0
  printf 'expected a match of %s in\n%s\n' "$1" "$2"
  return 1
}

# fails COMMAND...: the command must fail; its output is printed.
fails() {
  if "$@" 2>&1; then
    printf 'expected to fail: %s\n' "$*"
    return 1
  fi
}

# run_tests [TEST ...]: those, or all that are defined. The others count as skipped.
run_tests() {
  local passed=0 failed=0 tests=("$@") defined name log code
  log=$(mktemp)
  mapfile -t defined < <(declare -F | sed -n 's/^declare -f \(test_.*\)/\1/p')
  [ $# -gt 0 ] || tests=("${defined[@]}")
  for name in "${tests[@]}"; do
    # Not as a condition: bash would ignore `set -e` inside one.
    (set -euo pipefail; "$name") > "$log" 2>&1
    code=$?
    if [ "$code" -eq 0 ]; then
      passed=$((passed + 1))
      echo "ok   $name"
    else
      failed=$((failed + 1))
      echo "FAIL $name"
      sed 's/^/     /' "$log"
    fi
  done
  rm -f "$log"
  echo "$passed $failed $((${#defined[@]} - passed - failed))" > "${COUNTS:-/dev/null}"
  [ "$failed" -eq 0 ]
}

# find_millstream: prints the path of the binary: $MILLSTREAM, or the one in the target directory.
find_millstream() {
  local target=${CARGO_TARGET_DIR:-${BASH_SOURCE[0]%/*}/../../target} candidate
  for candidate in "${MILLSTREAM:-}" "$target/release/millstream" "$target/debug/millstream"; do
    if [ -x "$candidate" ]; then echo "$candidate"; return; fi
  done
  echo "build millstream first, or set MILLSTREAM" >&2
  return 1
}

# is_free PORT
is_free() { ! (exec 3<> "/dev/tcp/127.0.0.1/$1") 2> /dev/null; }

# find_ports OFFSET ...: sets `base`, such that the ports base + OFFSET are free.
find_ports() {
  local offset
  base=$((20000 + RANDOM % 10000))
  for offset; do is_free $((base + offset)) || { find_ports "$@"; return; }; done
}

# fetch_jars DIRECTORY POM [OPTION ...]: what the POM names, from Maven's repository, unless the directory has it.
fetch_jars() {
  mkdir -p "${1%/*}"
  (
    # Suites run side by side.
    flock 9
    cmp -s "$2" "$1/pom.xml" && exit
    rm -rf "$1"
    mkdir "$1"
    mvn -q -B -f "$2" "${@:3}" dependency:copy-dependencies -DoutputDirectory="$1" || exit 1
    cp "$2" "$1/pom.xml"
  ) 9> "${1%/*}/java.lock"
}

# fetch_kafka_tools [NAME OPTION ...]: Apache Kafka's own tools and its server, for the suites that use them. A suite that
# needs other versions than the rest names a directory for them, and options for Maven.
fetch_kafka_tools() {
  kafka_tools=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/millstream-clients}/${1:-java}
  # Classes as one version of Java has loaded them.
  kafka_classes=$kafka_tools/classes-$(java -version 2>&1 | md5sum | cut -c1-8).jsa
  fetch_jars "$kafka_tools" "${BASH_SOURCE[0]%/*}/java/pom.xml" "${@:2}"
}

# tool CLASS [ARGUMENT ...]: one of them. They are short-lived programs: there is no time to optimize and little to collect,
# and half of their time goes into loading classes, which the first one therefore writes down for the others.
# SECURITY_PROPERTIES is a file with the settings of a secured cluster.
tool() {
  if [ -n "${SECURITY_PROPERTIES:-}" ]; then set -- "$1" --command-config "$SECURITY_PROPERTIES" "${@:2}"; fi
  local share=-XX:SharedArchiveFile=$kafka_classes written=$kafka_classes.$BASHPID code=0
  if [ ! -f "$kafka_classes" ]; then share=-XX:ArchiveClassesAtExit=$written; fi
  timeout "$patience" java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m "$share" -Xlog:disable -cp "$kafka_tools/*" "$@" \
    2> >(grep -v -i log4j >&2) || code=$?
  if [ -f "$written" ]; then mv "$written" "$kafka_classes"; fi
  return $code
}
