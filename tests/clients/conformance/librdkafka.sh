# shellcheck shell=bash
# Builds and runs librdkafka's test-runner, for the suites that use it.
# shellcheck source=suite.sh
. "$(dirname "${BASH_SOURCE[0]}")/suite.sh"
# shellcheck source=../lib.sh
. "$here/../lib.sh"
millstream=$(find_millstream) || exit 1

# build: the library without what no test here uses, and the runner.
build() {
  ./configure --no-download --disable-curl --disable-gssapi --disable-debug-symbols --disable-optimization > build.log 2>&1 &&
    make -j "$(nproc)" libs >> build.log 2>&1 && make -j "$(nproc)" -C tests build >> build.log 2>&1 && return
  tail -n 30 build.log >&2
  return 1
}
# prepare DIRECTORY: calls the suite's fetch_source there and builds, unless that was done. Enters its tests.
prepare() {
  if [ ! -x "$1/tests/test-runner" ]; then
    rm -rf "$1"
    mkdir "$1"
    (cd "$1" && fetch_source && build) || return 1
  fi
  export LD_LIBRARY_PATH=$1/src:$1/src-cpp
  cd "$1/tests" || return 1
}

# Some tests call Kafka's tools, and Java clients that they compile.
fetch_kafka_tools || exit 1
export KAFKA_PATH=$work/kafka TEST_KAFKA_VERSION=4.0.0
mkdir -p "$KAFKA_PATH/bin"
ln -s "$kafka_tools" "$KAFKA_PATH/libs"
# write_command NAME [CLASS]: a command of Kafka's, which runs this class, or the one that its first argument names.
write_command() {
  cat > "$KAFKA_PATH/bin/$1" << COMMAND
#!/bin/sh
exec java -XX:TieredStopAtLevel=1 -Xmx256m -cp "$kafka_tools/*:\$CLASSPATH" ${2:-} "\$@"
COMMAND
  chmod +x "$KAFKA_PATH/bin/$1"
}
write_command kafka-run-class.sh
write_command kafka-topics.sh org.apache.kafka.tools.TopicCommand
write_command kafka-acls.sh org.apache.kafka.tools.AclCommand

# start_cluster: three brokers with an authorizer. Sets `cluster` to their addresses.
start_cluster() {
  find_ports 0 1 2 10 11 12 100 101 102
  cat > "$work/server.properties" << PROPERTIES
num.partitions=4
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
PROPERTIES
  trap 'stop_node 2> /dev/null; rm -rf "$work"' EXIT
  start_node "$work/brokers-log" "$millstream" up --brokers 3 --config "$work/server.properties" --data-dir "$work/data" \
    --listen "127.0.0.1:$base" --admin "127.0.0.1:$((base + 10))" || return 1
  cluster=127.0.0.1:$base,127.0.0.1:$((base + 1)),127.0.0.1:$((base + 2))
}

TESTS_SKIP=$(left_out | paste -sd,)
export TESTS_SKIP
options=(-L -p1)
[ -z "${GATE:-}" ] || options+=(-Q)

# A test that runs out of time ends its runner, so each number has one of its own.
run_number() { TESTS=$1 timeout 1500 ./test-runner "${@:2}" > "$work/log-$1" 2>&1; }
export -f run_number
export work
# run_numbers ADDRESSES PROCESSES NUMBER ...
run_numbers() {
  export BROKERS=$1 RDKAFKA_TEST_CONF=$work/test.conf
  printf 'metadata.broker.list=%s\ntest.topic.random=true\ntest.timeout.multiplier=3\n' "$1" > "$RDKAFKA_TEST_CONF"
  printf '%s\n' "${@:3}" | xargs -P "$2" -I '{}' bash -c 'run_number "$@"' - '{}' "${options[@]}"
}
# run_all VERSION NUMBER ...: runs these tests, and reports their results.
run_all() {
  local on_node=() on_cluster=() number
  for number in "${@:2}"; do
    case $number in
      0081 | 0103 | 0109 | 0115 | 0119) on_cluster+=("$number") ;;
      *) on_node+=("$number") ;;
    esac
  done
  [ ${#on_node[@]} -eq 0 ] || run_numbers "$BOOTSTRAP" 3 "${on_node[@]}"
  if [ ${#on_cluster[@]} -gt 0 ]; then
    start_cluster || exit 1
    # One at a time: the access control entries of one test would affect the others.
    run_numbers "$cluster" 1 "${on_cluster[@]}"
  fi
  # LOGS is a directory that keeps what the tests print.
  [ -z "${LOGS:-}" ] || cp "$work"/log-* "$LOGS"
  report "$1" librdkafka "$work"/log-*
}
