#!/usr/bin/env bash
# Kafka's tools for operators, and `millstream cluster`, against a cluster of three brokers that this suite starts itself.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../lib.sh
. "$here/../lib.sh"

millstream=$(find_millstream) || exit 1
fetch_kafka_tools || exit 1

work=$(mktemp -d)
stop_all() {
  local file
  for file in "$work"/pid-*; do kill "$(cat "$file")" 2> /dev/null; done
  wait
  rm -rf "$work"
}
trap stop_all EXIT

# Kafka, admin and inter-broker ports of broker N are base + N, + 10 and + 20.
find_ports 1 2 3 4 11 12 13 14 21 22 23 24
BOOTSTRAP=127.0.0.1:$((base + 1))
export MILLSTREAM_ADMIN=127.0.0.1:$((base + 11)) MILLSTREAM_BOOTSTRAP=$BOOTSTRAP

# start_broker N: returns when it serves.
start_broker() {
  local id=$1 join=()
  [ "$id" -eq 1 ] || join=(--join "127.0.0.1:$((base + 21))")
  launch_node "$work/log-$id" "$millstream" up --node-id "$id" --data-dir "$work/broker-$id" --listen "127.0.0.1:$((base + id))" \
    --admin "127.0.0.1:$((base + 10 + id))" --inter-broker "127.0.0.1:$((base + 20 + id))" "${join[@]}"
  echo "$node" > "$work/pid-$id"
  wait_for_node "$work/log-$id"
}
stop_broker() {
  kill "$(cat "$work/pid-$1")"
  while kill -0 "$(cat "$work/pid-$1")" 2> /dev/null; do read -rt 0.1 <> <(:) || :; done
}

topics() { tool org.apache.kafka.tools.TopicCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
reassign() { tool org.apache.kafka.tools.reassign.ReassignPartitionsCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
elect() { tool org.apache.kafka.tools.LeaderElectionCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
quorum() { tool org.apache.kafka.tools.MetadataQuorumCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
log_dirs() { tool org.apache.kafka.tools.LogDirsCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
configs() { tool kafka.admin.ConfigCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
groups() { tool org.apache.kafka.tools.consumer.group.ConsumerGroupCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
get_offsets() { tool org.apache.kafka.tools.GetOffsetShell --bootstrap-server "$BOOTSTRAP" "$@"; }
delete_records() { tool org.apache.kafka.tools.DeleteRecordsCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
api_versions() { tool org.apache.kafka.tools.BrokerApiVersionsCommand --bootstrap-server "$BOOTSTRAP"; }
transactions() { tool org.apache.kafka.tools.TransactionsCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
features() { tool org.apache.kafka.tools.FeatureCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
cluster() { tool org.apache.kafka.tools.ClusterTool "$1" --bootstrap-server "$BOOTSTRAP" "${@:2}"; }
m() { timeout "$patience" "$millstream" "$@"; }
field() { python3 -c 'import json, sys; print(eval("d" + sys.argv[1], {"d": json.load(sys.stdin)}))' "$1"; }

# plan TOPIC REPLICAS...: a reassignment's file, a list like 1,2 for each partition.
plan() {
  local topic=$1 partition=0 replicas entries=(); shift
  for replicas; do
    entries+=("{\"topic\":\"$topic\",\"partition\":$partition,\"replicas\":[$replicas]}")
    partition=$((partition + 1))
  done
  (IFS=,; echo "{\"version\":1,\"partitions\":[${entries[*]}]}") > "$work/$topic.json"
}
# replicas TOPIC: of all partitions, like 1,2 2,3
replicas() { topics --describe --topic "$1" | sed -n 's/.*Replicas: \([0-9,]*\).*/\1/p' | paste -sd ' '; }
leaders() { topics --describe --topic "$1" | sed -n 's/.*Leader: \([0-9]*\).*/\1/p' | paste -sd ' '; }

test_partitions_are_moved() {
  local topic; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 1:2,2:1 > /dev/null
  m bench produce -t "$topic" -n 2000 -s 1000 > /dev/null
  echo "{\"version\":1,\"topics\":[{\"topic\":\"$topic\"}]}" > "$work/topics.json"
  matches 'Proposed partition reassignment configuration' \
    "$(reassign --generate --topics-to-move-json-file "$work/topics.json" --broker-list 2,3)"
  plan "$topic" 3,2 2,3
  reassign --execute --reassignment-json-file "$work/$topic.json" > "$work/said"
  matches 'Successfully started partition reassignments' "$(cat "$work/said")"
  arrived() { reassign --verify --reassignment-json-file "$work/$topic.json" | grep -c 'is completed' | grep -qx 2; }
  eventually arrived
  equal '3,2 2,3' "$(replicas "$topic")"
  # The assignment that the tool said to keep reverts the move, and names log dirs.
  grep '^{' "$work/said" > "$work/$topic.json"
  matches 'Successfully started moving log directory' "$(reassign --execute --reassignment-json-file "$work/$topic.json")"
  eventually arrived
  equal '1,2 2,1' "$(replicas "$topic")"
  equal 2000 "$(m consume -t "$topic" --from beginning --until-end -f '%o\n' | wc -l)"
}

test_a_throttled_move_is_slow_listed_and_cancelled() {
  local topic described; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 1:2 > /dev/null
  m bench produce -t "$topic" -n 8000 -s 1000 > /dev/null
  plan "$topic" 2,3
  reassign --execute --reassignment-json-file "$work/$topic.json" --throttle 1000 > "$work/said"
  matches 'inter-broker throttle limit was set to 1000 B/s' "$(cat "$work/said")"
  described=$(configs --describe --entity-type brokers --entity-name 3)
  matches 'follower.replication.throttled.rate=1000 ' "$described"
  matches 'follower.replication.throttled.replicas=0:3' "$(configs --describe --entity-type topics --entity-name "$topic")"
  matches "$topic-0: replicas: [0-9,]+. adding: 3. removing: 1." "$(reassign --list)"
  matches 'still in progress' "$(reassign --verify --reassignment-json-file "$work/$topic.json")"
  # Replicas in sync are not throttled, so producers with acks=all make progress.
  m bench produce -t "$topic" -n 8000 -s 1000 --acks all > /dev/null
  matches 'is still in progress|Successfully cancelled' "$(reassign --cancel --reassignment-json-file "$work/$topic.json")"
  equal '1,2' "$(replicas "$topic")"
  equal '' "$(configs --describe --entity-type brokers --entity-name 3 | grep replication.throttled || :)" 'the throttle is gone'
  equal '' "$(configs --describe --entity-type topics --entity-name "$topic" | grep replication.throttled || :)"
}

test_a_throttle_is_raised_and_gone_when_the_move_is_verified() {
  local topic throttled; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 1:2 > /dev/null
  m bench produce -t "$topic" -n 8000 -s 1000 > /dev/null
  plan "$topic" 2,3
  reassign --execute --reassignment-json-file "$work/$topic.json" --throttle 1000 > /dev/null
  matches 'still in progress' "$(reassign --verify --reassignment-json-file "$work/$topic.json")"
  throttled=$(configs --describe --entity-type brokers --entity-name 3)
  matches 'follower.replication.throttled.rate=1000 ' "$throttled"
  reassign --execute --additional --reassignment-json-file "$work/$topic.json" --throttle 100000000 > /dev/null
  arrived() { reassign --verify --reassignment-json-file "$work/$topic.json" > "$work/said"; grep -q 'is completed' "$work/said"; }
  eventually arrived
  matches 'Clearing broker-level throttles' "$(cat "$work/said")"
  equal '2,3' "$(replicas "$topic")"
  matches 'No partition reassignments found' "$(reassign --list)"
  for id in 1 2 3; do
    equal '' "$(configs --describe --entity-type brokers --entity-name $id | grep replication.throttled || :)" "the throttle of broker $id"
  done
  equal '' "$(configs --describe --entity-type topics --entity-name "$topic" | grep replication.throttled || :)"
}

test_a_throttle_is_kept_to() {
  local topic started took; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 1 > /dev/null
  m bench produce -t "$topic" -n 10000 -s 1000 > /dev/null
  started=$(date +%s%N)
  m cluster move "$topic:0" --to 2 --throttle 2M
  took=$((($(date +%s%N) - started) / 1000000))
  echo "10 MB at 2 MB/s took $took ms"
  # Other suites may run meanwhile.
  [ $took -gt 4000 ] && [ $took -lt 30000 ]
  equal 2 "$(replicas "$topic")"
  equal '' "$(configs --describe --entity-type brokers --entity-name 2 | grep replication.throttled || :)" 'the throttle is gone'
}

test_settings_of_brokers_that_run() {
  configs --alter --entity-type brokers --entity-name 2 --add-config leader.replication.throttled.rate=5000
  matches 'leader.replication.throttled.rate=5000 ' "$(configs --describe --entity-type brokers --entity-name 2)"
  configs --alter --entity-type brokers --entity-default --add-config leader.replication.throttled.rate=7000
  matches 'leader.replication.throttled.rate=7000 ' "$(configs --describe --entity-type brokers --entity-default)"
  matches 'leader.replication.throttled.rate=7000 .*DYNAMIC_DEFAULT_BROKER' \
    "$(configs --describe --all --entity-type brokers --entity-name 1 | grep leader.replication)"
  configs --alter --entity-type brokers --entity-name 2 --delete-config leader.replication.throttled.rate
  configs --alter --entity-type brokers --entity-default --delete-config leader.replication.throttled.rate
  matches "can't be set while the broker runs" \
    "$(fails configs --alter --entity-type brokers --entity-name 2 --add-config max.connections=5)"
}

test_settings_of_a_topic_are_the_same_everywhere() {
  local topic id; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 3:2 > /dev/null
  configs --alter --entity-type topics --entity-name "$topic" --add-config retention.ms=86400001,max.message.bytes=2000
  for id in 1 2 3; do
    matches 'retention.ms=86400001 ' "$(BOOTSTRAP=127.0.0.1:$((base + id)) configs --describe --entity-type topics --entity-name "$topic")"
  done
  head -c 3000 /dev/zero | tr '\0' x | fails m produce -t "$topic"
  configs --alter --entity-type topics --entity-name "$topic" --delete-config max.message.bytes
  head -c 3000 /dev/zero | tr '\0' x | m produce -t "$topic"
}

test_defaults_of_topics_change_on_all_brokers() {
  local topic id; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 1:2,2:3,3:1 > /dev/null
  trap 'm topic defaults --unset message.max.bytes --unset log.retention.ms > /dev/null' EXIT
  configs --alter --entity-type brokers --entity-default --add-config message.max.bytes=2000,log.retention.ms=86400002
  matches 'message.max.bytes=2000 .*DYNAMIC_DEFAULT_BROKER_CONFIG' "$(configs --describe --entity-type brokers --entity-default)"
  is_refused() { ! head -c 3000 /dev/zero | tr '\0' x | m produce -t "$topic" --partition "$1" 2> /dev/null; }
  for id in 0 1 2; do eventually is_refused $id; done
  matches 'retention.ms=86400002 .*DYNAMIC_DEFAULT_BROKER_CONFIG:log.retention.ms=86400002, DEFAULT_CONFIG:log.retention.hours=168' \
    "$(configs --describe --all --entity-type topics --entity-name "$topic" | grep ' retention.ms=')"
  matches 'log.retention.ms +86400002 +cluster' "$(m topic defaults)"
  configs --alter --entity-type brokers --entity-default --delete-config message.max.bytes
  is_accepted() { ! is_refused "$1"; }
  for id in 0 1 2; do eventually is_accepted $id; done
}

test_settings_of_a_group() {
  local group; group=$(fresh)
  configs --alter --entity-type groups --entity-name "$group" --add-config consumer.session.timeout.ms=50000
  is_listed() { [[ $(configs --describe --entity-type groups) == *consumer.session.timeout.ms=50000* ]]; }
  eventually is_listed
}

test_offsets_are_found_and_records_deleted_at_each_leader() {
  local topic partition; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 1:2,2:3,3:1 > /dev/null
  for partition in 0 1 2; do seq $((10 + partition)) | m produce -t "$topic" -p $partition > /dev/null; done
  offsets() { get_offsets --topic "$topic" --time "$1" | sed "s/^$topic://" | paste -sd ' '; }
  equal '0:10 1:11 2:12' "$(offsets latest)"
  equal '0:0 1:0 2:0' "$(offsets earliest)"
  m consume -t "$topic" -g "$topic" --from beginning --max 33 > /dev/null
  m group reset "$topic" -t "$topic" --to earliest --execute > /dev/null
  equal 33 "$(m group describe "$topic" --json | field '["lag"]')"
  for partition in 0 1 2; do echo "{\"topic\":\"$topic\",\"partition\":$partition,\"offset\":$((partition + 3))}"; done \
    | paste -sd , | sed 's/.*/{"version":1,"partitions":[&]}/' > "$work/$topic-delete.json"
  equal 3 "$(delete_records --offset-json-file "$work/$topic-delete.json" | grep -c 'low_watermark: [345]')"
  equal '0:3 1:4 2:5' "$(offsets earliest)"
  equal 21 "$(m group describe "$topic" --json | field '["lag"]')" "nobody can read what was deleted"
  # Deleted records stay deleted when other brokers lead.
  plan "$topic" 2,1 3,2 1,3
  reassign --execute --reassignment-json-file "$work/$topic.json" > /dev/null
  # They may lead already: then the tool says so.
  elect --election-type preferred --all-topic-partitions > /dev/null
  equal '2 3 1' "$(leaders "$topic")"
  equal '0:3 1:4 2:5' "$(offsets earliest)"
  equal 21 "$(m consume -t "$topic" --from beginning --until-end | wc -l)"
}

test_groups_are_found_at_each_coordinator() {
  local topic group coordinators names=() named=(); topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 2:3 > /dev/null
  seq 10 | m produce -t "$topic" > /dev/null
  for group in "$topic"-{1..6}; do
    m consume -t "$topic" --group "$group" --from beginning --max 10 > /dev/null
    names+=("$group") named+=(--group "$group")
  done
  equal "$(printf '%s\n' "${names[@]}")" "$(groups --list | grep "^$topic" | sort)"
  # Group, topic, partition, committed, end, lag.
  equal 6 "$(groups --describe "${named[@]}" | awk '$2 == topic && $4 == 10 && $5 == 10 && $6 == 0' topic="$topic" | wc -l)"
  coordinators=$(groups --describe --state "${named[@]}" | grep -o '([123])' | sort -u | wc -l)
  [ "$coordinators" -gt 1 ] || { echo "all six are at one broker"; return 1; }
  for group in "${names[@]}"; do
    groups --reset-offsets --group "$group" --topic "$topic" --to-offset 4 --execute > /dev/null
  done
  equal 6 "$(groups --describe "${named[@]}" | awk '$2 == topic && $4 == 4 && $6 == 6' topic="$topic" | wc -l)"
  matches 'Successful' "$(groups --delete-offsets --group "${names[0]}" --topic "$topic")"
  groups --delete "${named[@]}"
  equal '' "$(groups --list | grep "^$topic" || :)"
}

test_each_broker_tells_its_versions_and_its_cluster() {
  local id ids
  equal 3 "$(api_versions | grep -c '(id: [123] .*-> (')"
  equal '' "$(api_versions | grep ERROR || :)"
  ids=$(for id in 1 2 3; do BOOTSTRAP=127.0.0.1:$((base + id)) cluster cluster-id; done | sort -u)
  equal 1 "$(wc -l <<< "$ids")" "$ids"
  matches '^Cluster ID: .+' "$ids"
}

test_the_quorum_is_described() {
  local status; status=$(quorum describe --status)
  matches 'LeaderId: +[123]' "$status"
  matches 'CurrentVoters: +\[.*"id": 1.*"id": 2.*"id": 3' "$status"
  equal 3 "$(quorum describe --replication | grep -c -E 'Leader|Follower')"
}

test_a_controller_is_taken_out_and_put_back() {
  local directory
  directory=$(quorum describe --replication | awk '$1 == 3 { print $2 }')
  matches 'is not a voter' "$(fails quorum remove-controller --controller-id 9 --controller-directory-id "$directory")"
  matches 'has directory' "$(fails quorum remove-controller --controller-id 2 --controller-directory-id "$directory")"
  matches 'Removed +KRaft controller 3' "$(quorum remove-controller --controller-id 3 --controller-directory-id "$directory")"
  equal '1 2' "$(quorum describe --replication | awk '$NF ~ /Leader|Follower/ { print $1 }' | sort | paste -sd ' ')"
  # The tool reads these files beside a controller of Kafka's.
  mkdir -p "$work/controller"
  printf '%s\n' version=1 node.id=3 "cluster.id=$(cluster cluster-id | sed 's/.*: //')" "directory.id=$directory" \
    > "$work/controller/meta.properties"
  printf '%s\n' node.id=3 process.roles=controller "log.dirs=$work/controller" controller.listener.names=CONTROLLER \
    "listeners=CONTROLLER://127.0.0.1:$((base + 23))" > "$work/controller.properties"
  matches 'Added controller 3' "$(quorum --command-config "$work/controller.properties" add-controller)"
  equal 3 "$(quorum describe --replication | grep -c -E 'Leader|Follower')"
  matches 'is a voter already' "$(fails quorum --command-config "$work/controller.properties" add-controller)"
}

test_log_dirs_are_described() {
  local topic described; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 1:3 > /dev/null
  described=$(log_dirs --describe --topic-list "$topic" | grep '^{')
  equal '[1, 3]' "$(field "['brokers'] and sorted(b['broker'] for b in d['brokers'] for l in b['logDirs'] if l['partitions'])" <<< "$described")"
  equal 1 "$(log_dirs --describe --broker-list 2 | grep '^{' | field "['brokers'] and len(d['brokers'][0]['logDirs'])")"
}

# open_transaction TOPIC ID: leaves a transaction open that has one record in partition 0.
open_transaction() {
  timeout "$patience" java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m -cp "$kafka_tools/*" "$here/../java/Transactions.java" \
    "$BOOTSTRAP" open "$1" "$2" 600000
}
# committed TOPIC: what consumers get that read only committed records.
committed() { m consume -t "$1" --from beginning --until-end | paste -sd ' '; }

test_transactions_are_described_and_aborted() {
  local topic id place; topic=$(fresh) id=$(fresh id)
  topics --create --topic "$topic" --replica-assignment 2:3 > /dev/null
  echo before | m produce -t "$topic" > /dev/null
  open_transaction "$topic" "$id"
  echo after | m produce -t "$topic" > /dev/null
  equal before "$(committed "$topic")"
  # Id, coordinator, producer, state.
  equal Ongoing "$(transactions list --duration-filter 0 | awk '$1 == id { print $4 }' id="$id")"
  equal '' "$(transactions list --duration-filter 3600000 | grep "$id" || :)"
  matches "$id.*Ongoing[[:space:]]+600000.*$topic-0" "$(transactions describe --transactional-id "$id")"
  place=$(transactions describe-producers --topic "$topic" --partition 0 | awk '$6 ~ /^[0-9]+$/ { print $6 }')
  equal 1 "$place"
  # Its coordinator will abort it in time.
  equal '' "$(transactions find-hanging --topic "$topic" --max-transaction-timeout 0 | grep "$topic" || :)"
  transactions abort --topic "$topic" --partition 0 --start-offset "$place"
  equal 'before after' "$(committed "$topic")"
  matches 'Could not find any open transactions' \
    "$(fails transactions abort --topic "$topic" --partition 0 --start-offset "$place")"
  transactions forceTerminateTransaction --transactionalId "$id"
  equal '' "$(transactions describe --transactional-id "$id" | grep Ongoing || :)"
}

test_millstream_describes_and_aborts_transactions() {
  local topic id; topic=$(fresh) id=$(fresh id)
  topics --create --topic "$topic" --replica-assignment 1:2 > /dev/null
  open_transaction "$topic" "$id"
  echo after | m produce -t "$topic" > /dev/null
  matches "$id +Ongoing +[0-9]+ +[123]" "$(m txn list --state Ongoing --longer-than 0)"
  equal '' "$(m txn list --longer-than 3600 | grep "$id" || :)"
  matches "$id: Ongoing, started .*, timeout 600000 ms" "$(m txn describe "$id")"
  equal "[{'topic': '$topic', 'partition': 0}]" "$(m txn describe "$id" --json | field "['partitions']")"
  equal 'no transaction hangs' "$(m txn find-hanging -t "$topic")"
  equal '' "$(committed "$topic")"
  m txn abort -t "$topic" -p 0 --start-offset 0
  equal after "$(committed "$topic")"
  open_transaction "$topic" "$id"
  equal "aborted the transaction of $id" "$(m txn abort "$id")"
  matches 'it is not open' "$(fails m txn abort "$id")"
  echo last | m produce -t "$topic" > /dev/null
  equal 'after last' "$(committed "$topic")"
}

test_features_are_described() {
  matches 'transaction.version.*SupportedMaxVersion: 2.*FinalizedVersionLevel: 2' "$(features describe)"
}

test_a_broker_that_is_away_is_seen_and_leaders_come_back() {
  local topic status; topic=$(fresh)
  topics --create --topic "$topic" --replica-assignment 3:1,1:3 --config min.insync.replicas=2 > /dev/null
  equal '' "$(topics --describe --under-replicated-partitions)"
  stop_broker 3
  equal '1 1' "$(leaders "$topic")"
  matches "Topic: $topic.*Partition: 0" "$(topics --describe --under-replicated-partitions)"
  matches "Topic: $topic.*Partition: 1" "$(topics --describe --under-min-isr-partitions)"
  status=$(m cluster status)
  matches 'broker 3 is away' "$status"
  matches 'cluster move --from 3' "$status"
  matches 'min.insync.replicas' "$status"
  matches 'has [0-9]+ replicas: move them to other brokers' "$(fails m cluster remove 3)"
  start_broker 3
  caught_up() { [ -z "$(topics --describe --under-replicated-partitions --topic "$topic")" ]; }
  eventually caught_up
  elect --election-type preferred --topic "$topic" --partition 0
  equal '3 1' "$(leaders "$topic")"
  matches 'Valid replica already elected' "$(elect --election-type preferred --topic "$topic" --partition 0)"
  # Other tests have topics of one replica, of which the status speaks, too.
  is_well() { status=$(m cluster status) && ! grep -Eq 'is away|is behind|in sync|no leader' <<< "$status"; }
  eventually is_well
}

test_a_broker_comes_and_another_one_goes() {
  local topic plan; topic=$(fresh)
  topics --create --topic "$topic" --partitions 6 --replication-factor 2 > /dev/null
  m bench produce -t "$topic" -n 6000 -s 1000 > /dev/null
  start_broker 4
  matches 'broker 4 has no replicas' "$(m cluster status)"
  plan=$(m cluster move --balance --dry-run --json)
  m cluster move --balance
  equal "$(field "['brokers'] and d['brokers'][3]['replicas'][1]" <<< "$plan")" \
    "$(m cluster status --json | field "['brokers'][3]['replicas']")"
  matches '1, 3, 4 vote' "$(m cluster controllers 1,3,4)"
  matches '2, 3, 4 vote' "$(m cluster controllers 2,3,4)"
  votes() { [[ $(m cluster status --json | field "['controller']") == [234] ]]; }
  eventually votes
  matches '1, 3, 4 vote' "$(m cluster controllers 1,3,4)"
  matches 'name 1, 3 or 5' "$(fails m cluster controllers 1,3)"
  m cluster move --from 2
  equal 0 "$(m cluster status --json | field "['brokers'][1]['replicas']")"
  matches 'the broker is running' "$(fails m cluster remove 2)"
  stop_broker 2
  m cluster remove 2
  equal '[1, 3, 4]' "$(m cluster status --json | field "['brokers'] and [b['id'] for b in d['brokers']]")"
  equal 6000 "$(m consume -t "$topic" --from beginning --until-end -f '%o\n' | wc -l)"
  # Its number is free for a new one, which goes by way of Kafka's tool.
  rm -r "$work/broker-2"
  start_broker 2
  matches 'the broker is running' "$(fails cluster unregister --id 2)"
  stop_broker 2
  matches 'Broker 2 is no longer registered' "$(cluster unregister --id 2)"
  equal '[1, 3, 4]' "$(m cluster status --json | field "['brokers'] and [b['id'] for b in d['brokers']]")"
}

for id in 1 2 3; do start_broker $id || exit 1; done
has_voters() { [ "$(m cluster controllers --json | field "['voters']")" == '[1, 2, 3]' ]; }
eventually has_voters
# In this order: the last one leaves another cluster behind.
all=()
[ $# -gt 0 ] || mapfile -t all < <(sed -n 's/^\(test_[a-z0-9_]*\)() {$/\1/p' "${BASH_SOURCE[0]}")
run_tests "$@" "${all[@]}"
