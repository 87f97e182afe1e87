#!/usr/bin/env bash
# Follows docs/guides/move-from-kafka.md: MirrorMaker 2 copies Apache Kafka to three Millstream brokers, with the
# configuration on that page. This suite starts all of them. The move runs once, and each test checks a part of its result.
#
#   run.sh [TEST ...]
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../workers/kafka.sh
. "$here/../workers/kafka.sh"
millstream=$(find_millstream) || exit 1
mirror_jars=${kafka_tools%/*}/mirror
fetch_jars "$mirror_jars" "$here/pom.xml" || exit 1

step() { "${java[@]}" -Dorg.slf4j.simpleLogger.defaultLogLevel=error Move "$source" "$target" "$@"; }

start_millstream() {
  find_ports {0..8}
  target=127.0.0.1:$base
  launch_node "$work/millstream.log" "$millstream" up --brokers 3 --data-dir "$work/millstream" --listen "$target" \
    --admin "127.0.0.1:$((base + 3))" --inter-broker "127.0.0.1:$((base + 6))"
  servers+=("$node")
  wait_for_node "$work/millstream.log"
}

# Only the two addresses differ from the guide.
start_mirror_maker() {
  awk '/^```/ { is_inside = /properties/; next } is_inside' "$here/../../../docs/guides/move-from-kafka.md" |
    sed "s/kafka\.example:9092/$source/; s/millstream\.example:9092/$target/" > "$work/mm2.properties"
  equal "$source $target" "$(sed -n 's/.*bootstrap\.servers *= *//p' "$work/mm2.properties" | xargs)" addresses || return
  java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx512m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "$mirror_jars/*" \
    org.apache.kafka.connect.mirror.MirrorMaker "$work/mm2.properties" > "$work/mirror.log" 2>&1 &
  mirror_maker=$!
  servers+=("$mirror_maker")
}

move() {
  step write-history && start_mirror_maker && step go-on && step await-copy || return
  # While it stops, MirrorMaker closes clients that its tasks still use, and logs their errors.
  cp "$work/mirror.log" "$work/copying.log"
  kill "$mirror_maker"
  wait "$mirror_maker" || :
}

test_committed_records_arrive_once_and_unchanged() { step check-orders; }

test_a_compacted_topic_has_the_last_record_of_each_key() { step check-prices; }

test_topics_keep_their_names_partitions_and_settings() { step check-topics; }

test_a_group_that_had_caught_up_reads_nothing_again() { step continue-caught-up; }

test_a_lagging_group_loses_nothing() { step continue-lagging > "$work/measured"; }

# MirrorMaker 4.1.0 also logs this warning after a change that has succeeded. Only a refusal has an exception on the next line.
without_false_warnings() {
  awk '
    warning && !/^\[/ { print warning }
    { warning = "" }
    /Could not alter configuration of topic/ { warning = $0; next }
    { print }' "$1"
}

# MirrorMaker only logs a refused change of settings or offsets, and goes on.
test_mirror_maker_logs_no_failure() {
  without_false_warnings "$work/copying.log" > "$work/checked.log" || return
  fails grep -A 5 -E ' ERROR |Could not|Unable to' "$work/checked.log"
}

source=127.0.0.1:$base
start_kafka
start_millstream || exit 1
javac -proc:none -d "$work/classes" -cp "$kafka_tools/*" "$here"/*.java || exit 1
move || { tail -n 40 "$work"/{millstream,mirror}.log; exit 1; }
run_tests "$@"
code=$?
cat "$work/measured" 2> /dev/null
exit $code
