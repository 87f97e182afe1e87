#!/usr/bin/env bash
# Groups of the consumer protocol (KIP-848): the Java 4.4 consumer, Kafka's tools, and `millstream group`. Arguments name
# tests. Those whose names begin with test_ are below, and the others are in Consumers.java.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../lib.sh
. "$here/../lib.sh"

millstream=$(find_millstream) || exit 1
fetch_kafka_tools kafka-4.4.0 -Dkafka.version=4.4.0 -Dslf4j.binding=slf4j-simple || exit 1
export MILLSTREAM_BOOTSTRAP=$BOOTSTRAP
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
quiet=-Dorg.slf4j.simpleLogger.defaultLogLevel=off

m() { timeout "$patience" "$millstream" "$@"; }
kafka() { tool "$quiet" "org.apache.kafka.tools.$1" --bootstrap-server "$BOOTSTRAP" "${@:2}"; }
groups() { kafka consumer.group.ConsumerGroupCommand "$@"; }
configs() { kafka ConfigCommand --entity-type groups "$@"; }
# value EXPRESSION: evaluates Python over the JSON on stdin, which is `d`.
value() { python3 -c 'import json, sys; print(eval(sys.argv[1], {"d": json.load(sys.stdin)}))' "$1"; }
# is_described EXPECTED EXPRESSION
is_described() { [ "$(m group describe "$group" --json | value "$2")" == "$1" ]; }
# owners: a line with the member and the partition, for each partition of the group on stdin.
owners() { value '"\n".join(sorted("%s %d" % (m["member_id"], a["partition"]) for m in d["members"] for a in m["assignment"]))'; }

members=()
# join PROTOCOL: starts a member of $group, whose client id is the protocol.
join() {
  "$millstream" consume -t "$topic" -g "$group" --from beginning -X "group.protocol=$1" -X "client.id=$1" >> "$work/$group" &
  members+=($!)
  trap 'kill "${members[@]}" 2> /dev/null || :' EXIT
}
leave() { kill -INT "${members[@]}"; wait "${members[@]}"; members=(); }
# start_mixed_group: sets `topic` and `group`, whose two members have different protocols and share 4 partitions.
start_mixed_group() {
  topic=$1 group=$1-group
  m topic create "$topic" -p 4 > /dev/null
  join classic
  eventually is_described "('classic', None, [4])" 'd["group_type"], d["group_epoch"], [len(m["assignment"]) for m in d["members"]]'
  join consumer
  eventually is_described "('Stable', [2, 2])" 'd["state"], [len(m["assignment"]) for m in d["members"]]'
}

test_commands_show_and_guard_a_group() {
  local topic group described
  start_mixed_group "$(fresh)"
  described=$(m group describe "$group" --json)
  equal "('consumer', 'consumer', 'uniform')" "$(value 'd["group_type"], d["protocol_type"], d["protocol"]' <<< "$described")"
  equal '[True, True]' "$(value '[(m["member_type"], m["member_epoch"], m["target_assignment"])
    == (m["client_id"], d["group_epoch"], m["assignment"]) for m in d["members"]]' <<< "$described")"
  matches 'protocol consumer, assignor uniform, group epoch [0-9]+' "$(m group describe "$group")"
  matches "$group +Stable +consumer +2 +consumer" "$(m group list)"
  if [ -n "${MILLSTREAM_ADMIN:-}" ]; then
    local shown='d["group_type"], d["assignment_epoch"], [(m["member_id"], m["member_type"], m["target_assignment"]) for m in d["members"]]'
    equal "$(value "$shown" <<< "$described")" "$(curl -fsS "http://$MILLSTREAM_ADMIN/v1/group?name=$group" | value "$shown")"
    equal "[('consumer', 2)]" "$(curl -fsS "http://$MILLSTREAM_ADMIN/v1/groups?search=$group" |
      value '[(g["group_type"], g["members"]) for g in d["groups"]]')"
    matches '2 active member' "$(curl -sS -X DELETE "http://$MILLSTREAM_ADMIN/v1/group?name=$group")"
  fi
  matches '2 active member' "$(fails m group reset "$group" -t "$topic" --to beginning --execute)"
  matches 'active members' "$(fails m group delete "$group")"
  seq 100 | m produce -t "$topic"
  has_all() { [ "$(sort -nu "$work/$group")" == "$(seq 100)" ]; }
  eventually has_all
  leave
}

test_an_empty_group_is_reset_and_deleted() {
  local topic group; topic=$(fresh) group=$(fresh group)
  m topic create "$topic" -p 1 > /dev/null
  seq 10 | m produce -t "$topic"
  equal "$(seq 4)" "$(m consume -t "$topic" -g "$group" --from beginning --max 4 -X group.protocol=consumer)"
  eventually is_described "('consumer', 'Empty', 6)" 'd["group_type"], d["state"], d["lag"]'
  m group reset "$group" -t "$topic" --to 7 --execute > /dev/null
  equal 8 "$(m consume -t "$topic" -g "$group" --max 1 -X group.protocol=consumer)"
  eventually is_described Empty 'd["state"]'
  equal 9 "$(m consume -t "$topic" -g "$group" --max 1)" "a classic member finds the same offsets"
  eventually is_described "('classic', 'Empty', 1)" 'd["group_type"], d["state"], d["lag"]'
  m group delete "$group"
  matches 'does not exist' "$(fails m group describe "$group")"
}

test_kafkas_tools_show_a_group() {
  local topic group
  start_mixed_group "$(fresh)"
  # Group, topic, partition, committed, end, lag, member.
  equal "$(m group describe "$group" --json | owners)" \
    "$(groups --describe --group "$group" | awk '$2 == topic { print $7, $3 }' topic="$topic" | LC_ALL=C sort)"
  matches "uniform +Stable +$(m group describe "$group" --json | value 'd["group_epoch"]') " \
    "$(groups --describe --group "$group" --state --verbose)"
  matches 'UPGRADED.*(false.*true|true.*false)' "$(groups --describe --group "$group" --members --verbose)"
  matches "$group" "$(groups --list --type consumer --state stable)"
  equal '' "$(groups --list --type classic | grep "$group" || :)"
  matches "$group +Consumer +consumer" "$(kafka GroupsCommand --list --group-type consumer)"
  leave
  eventually is_described Empty 'd["state"]'
  matches 'successful' "$(groups --delete --group "$group")"
}

test_kafkas_tools_configure_a_group() {
  local group; group=$(fresh group)
  configs --entity-name "$group" --alter --add-config consumer.session.timeout.ms=50000
  is_set() { configs --entity-name "$group" --describe | grep -q 'consumer.session.timeout.ms=50000'; }
  eventually is_set
  matches 'InvalidConfigurationException' \
    "$(fails configs --entity-name "$group" --alter --add-config consumer.session.timeout.ms=1)"
  configs --entity-name "$group" --alter --delete-config consumer.session.timeout.ms
  is_unset() { ! is_set; }
  eventually is_unset
}

# run_java [TEST ...]
run_java() {
  local java=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx512m)
  javac "${java[@]/#/-J}" -nowarn -proc:none -d "$work/classes" -cp "$kafka_tools/*" "$here"/*.java &&
    java "${java[@]}" "$quiet" -cp "$work/classes:$kafka_tools/*" Consumers "$BOOTSTRAP" "compat-groups-$run_id" "$@"
}

of_java=() of_shell=()
for name; do
  if [[ $name == test_* ]]; then of_shell+=("$name"); else of_java+=("$name"); fi
done
touch "$work/java" "$work/shell"
# Both kinds wait most of the time.
if [ $# -eq 0 ] || [ ${#of_java[@]} -gt 0 ]; then
  { run_java "${of_java[@]}" > "$work/java" || grep -q ^FAIL "$work/java" || echo 'FAIL Consumers.java' >> "$work/java"; } &
fi
if [ $# -eq 0 ] || [ ${#of_shell[@]} -gt 0 ]; then COUNTS=$work/counts run_tests "${of_shell[@]}" > "$work/shell"; fi
wait
cat "$work/java" "$work/shell" | tee "$work/all"
skipped=0
if [ -s "$work/counts" ]; then read -r _ _ skipped < "$work/counts"; fi
skipped=$((skipped + $(grep -c '^skipped: ' "$work/all")))
echo "$(grep -c '^ok ' "$work/all") $(grep -c '^FAIL ' "$work/all") $skipped" > "${COUNTS:-/dev/null}"
! grep -q '^FAIL ' "$work/all"
