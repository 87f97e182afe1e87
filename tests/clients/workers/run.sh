#!/usr/bin/env bash
# Runs pipelines, also those of examples/jobs, on Apache Kafka with `millstream run --bootstrap`. This suite starts Kafka itself.
#
#   run.sh [--gate | TEST ...]        KAFKA_VERSION=3.1.2 run.sh runs the tests without security on that version
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=kafka.sh
. "$here/kafka.sh"
millstream=$(find_millstream) || exit 1
unset MILLSTREAM_BOOTSTRAP MILLSTREAM_CLIENT_CONFIG
umask 077
examples=$here/../../../examples

plain=127.0.0.1:$base scram=127.0.0.1:$((base + 2)) oauth=127.0.0.1:$((base + 3)) mutual=127.0.0.1:$((base + 4))

# begin NAME [INPUT ...]: prepares a test of the pipeline NAME, or of the pipelines with these input topics. Its workers
# end with the test, which shows their logs if it fails.
begin() {
  name=$1 copies=0 workers=() inputs=("${@:2}")
  [ $# -gt 1 ] || inputs=("$name.lines")
  trap '[ $? -eq 0 ] || tail -n 30 "$work/$name".*.log; kill -9 "${workers[@]}" 2> /dev/null || :' EXIT
  "$millstream" topic create -b "$plain" -p 4 "${inputs[@]}"
}

# start_run ARGUMENT ...: starts `millstream run` in the background.
start_run() {
  "$millstream" run "$@" < /dev/null > /dev/null 2> "$work/$name.${#workers[@]}.log" &
  workers+=($!)
}

# start_worker ADDRESS [OPTION ...]
start_worker() { start_run "$here/pipeline.yaml" --set "NAME=$name" --bootstrap "$@"; }

# admin_of N: prints the admin address of the test's worker N, counted from 0.
admin_of() { sed -n 's|.*admin on http://||p' "$work/$name.$1.log"; }

# refusal ADDRESS [OPTION ...]: prints why a worker does not start.
refusal() { fails timeout "$patience" "$millstream" run "$here/pipeline.yaml" --set NAME=refused --bootstrap "$@"; }

# Writes the next copy of the access log.
feed() {
  local topic
  python3 "$here/requests_log.py" lines "$copies" > "$work/lines" || exit 1
  for topic in "${inputs[@]}"; do
    "$millstream" produce -b "$plain" -t "$topic" -k '\t' < "$work/lines" > /dev/null 2>&1 || exit 1
  done
  copies=$((copies + 1))
}

read_topic() {
  "$millstream" consume -b "$plain" -t "$1" --from beginning --until-end -X isolation.level=read_committed 2> /dev/null
}

# is_exact TOPIC: true if the topic has the results of all input so far, each once.
is_exact() { read_topic "$name.$1" | python3 "$here/requests_log.py" "$1" "$copies"; }

# has_workers N GROUP: true if this many workers have partitions of the stage with this group.
has_workers() {
  "$millstream" group describe -b "$plain" --json "$2" 2> /dev/null | python3 -c '
import json, re, sys
members = json.loads(sys.stdin.read() or "{}").get("members", [])
workers = {re.search(r"-node-(\d+)", member["member_id"])[1] for member in members if member["assignment"]}
sys.exit(len(workers) != int(sys.argv[1]))' "$1"
}

# has_more_results_than N: feeds the pipeline, and checks whether it has got further.
has_more_results_than() { feed && [ "$(read_topic "$name.totals" | wc -l)" -gt "$1" ]; }

has_records() { [ -n "$(read_topic "$1")" ]; }

# Closes the windows of all input so far, and waits for the exact results.
finish() {
  feed
  eventually is_exact totals
  eventually is_exact hours
}

# scram_config USER [PASSWORD]: writes Java's settings, and prints the name of their file.
scram_config() {
  cat > "$work/$1.properties" << PROPERTIES
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\
  username="$1" password="${2:-$1-secret}";
ssl.truststore.type=PEM
ssl.truststore.location=$work/broker.pem
PROPERTIES
  echo "$work/$1.properties"
}

test_results_are_exact_if_one_of_two_workers_is_killed() {
  begin killed
  start_worker "$plain"
  if is_secured; then start_worker "$scram" --client-config "$(scram_config admin)"; else start_worker "$plain"; fi
  for stage in parse hours totals; do eventually has_workers 2 "$name.$stage"; done
  eventually has_more_results_than 0
  # Both workers are busy with these records.
  feed
  kill -9 "${workers[0]}"
  feed
  feed
  finish
  has_workers 1 "$name.totals"
}

# The jobs run as they are, and side by side. Each has its result in the topic with its name.
test_example_jobs_are_exact_if_one_of_two_workers_is_killed() {
  local names=(traffic top-paths) windows=(hourly daily) job at
  begin jobs "${names[@]/%/.log}"
  for job in "${names[@]}" "${names[@]}"; do start_run "$examples/jobs/$job.yaml" --bootstrap "$plain"; done
  for at in "${!names[@]}"; do
    eventually has_workers 2 "${names[at]}.parse"
    eventually has_workers 2 "${names[at]}.${windows[at]}"
  done
  feed
  for job in "${names[@]}"; do eventually has_records "$job"; done
  # The workers have open windows, and are busy with these records.
  feed
  kill -9 "${workers[@]:0:${#names[@]}}"
  feed
  feed
  for at in "${!names[@]}"; do
    job=${names[at]}
    timeout "$patience" "$millstream" pipeline flush "$job" --admin "$(admin_of $((${#names[@]} + at)))"
    read_topic "$job" | python3 "$here/requests_log.py" "$job" "$copies"
  done
}

test_an_example_job_reads_stdin_and_writes_stdout() {
  local catalogue=$examples/earthquakes/earthquakes.csv
  timeout "$patience" "$millstream" run "$examples/jobs/quakes-by-month.yaml" --bootstrap "$plain" --until-end \
    < "$catalogue" > "$work/months"
  python3 "$here/quakes.py" "$catalogue" < "$work/months"
}

test_all_missing_rights_are_named() {
  local message
  message=$(refusal "$scram" --client-config "$(scram_config alice)")
  matches 'User:alice lacks these rights' "$message"
  matches 'Read[A-Za-z, ]* on topic refused.lines' "$message"
  matches 'Write[A-Za-z, ]* on topic refused.hours' "$message"
  matches 'Read on group refused.totals' "$message"
  matches 'kafka-acls.sh [^'$'\n'']* --operation Write --transactional-id millstream/refused/' "$message"
  matches 'Instead of granting Create, an administrator can create' "$message"
  equal "" "$("$millstream" topic list -b "$plain" | grep refused)" "topics of the pipeline"
}

# count_shops NAME: runs a pipeline with `by`, state and a topic that it does not declare, over three records.
count_shops() {
  cat > "$work/$1.yaml" << PIPELINE
pipeline: $1
topics: {$1.in: {partitions: 2}}
sources: {in: {plugin: builtin:stdin, to: $1.in}}
stages:
  count: {from: $1.in, to: $1.out, plugin: builtin:aggregate, config: {by: [shop], window: 100d, values: {n: count}}}
sinks: {out: {plugin: builtin:stdout, from: $1.out}}
PIPELINE
  printf '{"shop": "%s"}\n' a a a | timeout "$patience" "$millstream" run "$work/$1.yaml" --bootstrap "$plain" --until-end
}

test_a_policy_may_forbid_all_settings_but_compaction() {
  matches '"n":3' "$(count_shops strict)"
  matches "can't create topic __state.uncompacted.count: [^"$'\n'"]*cleanup.policy must not" "$(fails count_shops uncompacted)"
}

test_all_missing_topics_are_named() {
  local message topic
  message=$(fails count_shops closed)
  for topic in __millstream.closed.{documents,plugins,workers}; do matches "topic $topic --partitions 1" "$message"; done
  for topic in closed.{in,out} __{by,state}.closed.count; do matches "topic $topic --partitions 2" "$message"; done
}

test_a_wrong_connection_is_explained() {
  matches 'connection refused: check --bootstrap' "$(refusal "127.0.0.1:$((base + 5))")"
  matches 'if it speaks TLS, set security.protocol' "$(refusal "$scram")"
  matches 'as brokers do that ask for a login' "$(refusal "$oauth")"
  matches 'check sasl.username and sasl.password' "$(refusal "$scram" --client-config "$(scram_config alice wrong)")"
  printf 'security.protocol=SSL\nssl.ca.location=%s\n' "$work/client.pem" > "$work/other.conf"
  matches "its certificate can't be verified" "$(refusal "$mutual" --client-config "$work/other.conf")"
  printf 'security.protocol=SSL\nssl.ca.location=%s\n' "$work/broker.pem" > "$work/nobody.conf"
  matches 'if it asks for a certificate' "$(refusal "$mutual" --client-config "$work/nobody.conf")"
}

# Runs the commands that the refusal in $work/rights names.
grant_named_rights() {
  local words
  mv "$(scram_config admin)" "$work/granting.properties"
  while read -ra words; do
    tool org.apache.kafka.tools.AclCommand "${words[@]:1}" > /dev/null
  done < <(grep '^ *kafka-acls.sh' "$work/rights" | sed "s|admin.properties|$work/granting.properties|")
}

test_the_named_commands_grant_enough_rights() {
  begin granted
  local config
  config=$(scram_config alice)
  fails "$millstream" run "$here/pipeline.yaml" --set "NAME=$name" --bootstrap "$scram" --client-config "$config" > "$work/rights"
  grant_named_rights
  start_worker "$scram" --client-config "$config"
  feed
  finish
}

# Starts the token endpoint, and writes the settings for it: oauth.properties, and wrong.conf with a wrong secret.
start_issuer() {
  python3 "$here/issuer.py" $((base + 5)) > "$work/issued" 2> /dev/null &
  workers+=($!)
  eventually fails is_free $((base + 5))
  local endpoint=sasl.oauthbearer.token.endpoint.url=http://127.0.0.1:$((base + 5))/token
  printf '%s\n' security.protocol=SASL_PLAINTEXT sasl.mechanisms=OAUTHBEARER sasl.oauthbearer.method=oidc "$endpoint" \
    sasl.oauthbearer.client.id=worker sasl.oauthbearer.client.secret=wrong > "$work/wrong.conf"
  cat > "$work/oauth.properties" << PROPERTIES
security.protocol=SASL_PLAINTEXT
sasl.mechanism=OAUTHBEARER
$endpoint
sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler
sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \\
  clientId="worker" clientSecret="worker-secret" scope="kafka";
PROPERTIES
}

# Waits until all tokens that were issued so far have expired.
wait_for_new_tokens() {
  local tokens=$(($(wc -l < "$work/issued") + 3))
  eventually awk -v tokens="$tokens" 'END { exit NR < tokens }' "$work/issued"
}

test_a_worker_logs_in_again_with_new_tokens() {
  begin tokens
  start_issuer
  matches '401 Unauthorized, invalid_client' "$(refusal "$oauth" --client-config "$work/wrong.conf")"
  start_worker "$oauth" --client-config "$work/oauth.properties"
  eventually has_more_results_than 0
  # By then, the sessions of the connections that have written these results are over.
  wait_for_new_tokens
  finish
}

test_commands_log_in_with_tokens() {
  begin commands
  start_issuer
  local login=(-b "$oauth" --client-config "$work/oauth.properties") command
  echo not-a-token > "$work/token"
  # `topic` uses librdkafka, and `txn` also uses our own client.
  for command in topic txn; do
    matches '401 Unauthorized, invalid_client' \
      "$(fails "$millstream" "$command" list -b "$oauth" --client-config "$work/wrong.conf")"
    matches 'it refused the token' \
      "$(fails "$millstream" "$command" list "${login[@]}" -X "sasl.oauthbearer.token.endpoint.url=file:$work/token")"
    "$millstream" "$command" list "${login[@]}"
  done
  "$millstream" topic create "${login[@]}" commands.records
  "$millstream" group list "${login[@]}"
  "$millstream" consume "${login[@]}" -t commands.records --from beginning > "$work/consumed" 2> "$work/$name.1.log" &
  workers+=($!)
  echo first | "$millstream" produce "${login[@]}" -t commands.records
  eventually grep -q first "$work/consumed"
  wait_for_new_tokens
  echo second | "$millstream" produce "${login[@]}" -t commands.records
  eventually grep -q second "$work/consumed"
}

test_a_worker_logs_in_with_a_certificate() {
  begin certificate
  keytool -importcert -noprompt -file "$work/broker.pem" -keystore "$work/trusted.jks" -storetype JKS -storepass store-secret
  cat > "$work/mutual.properties" << PROPERTIES
security.protocol=SSL
ssl.enabled.protocols=TLSv1.2
ssl.truststore.location=$work/trusted.jks
ssl.truststore.password=store-secret
ssl.keystore.type=PKCS12
ssl.keystore.location=$work/client.p12
ssl.keystore.password=store-secret
PROPERTIES
  start_worker "$mutual" --client-config "$work/mutual.properties"
  feed
  finish
}

has_count() { observed=$(read_topic "$1" | wc -l); [ "$observed" -eq "$2" ]; }

has_tasks() { [ "$("$millstream" group describe -b "$plain" --json "$2" 2> /dev/null | python3 -c '
import json, sys
print(sum(bool(member["assignment"]) for member in json.loads(sys.stdin.read() or "{}").get("members", [])))')" -eq "$1" ]; }

# The new partition belongs to the second task. With four stages, the first task almost surely leads one of the groups.
test_a_restarted_worker_reads_partitions_that_were_added() {
  begin grown grown.out
  local stage run=("$work/grown.yaml" --bootstrap "$plain" --data-dir "$work/grown")
  printf 'pipeline: grown\nstages:\n' > "$work/grown.yaml"
  "$millstream" topic create -b "$plain" -p 3 grown.in
  for stage in 1 2 3 4; do
    echo "  s$stage: {from: grown.in, to: grown.out, plugin: builtin:jq, config: {program: .}, parallelism: 2}"
  done >> "$work/grown.yaml"
  start_run "${run[@]}"
  for stage in 1 2 3 4; do eventually has_tasks 2 "grown.s$stage"; done
  kill -9 "${workers[0]}"
  "$millstream" topic alter -b "$plain" --admin "$(admin_of 0)" grown.in --partitions 4
  start_run "${run[@]}"
  echo '{}' | kcat -P -b "$plain" -t grown.in -p 3
  eventually has_count grown.out 4
}

test_replays_at_once_send_each_letter_once() {
  local replays=()
  begin replays replays.in replays.out replays.dead replays.again
  cat > "$work/replays.yaml" << YAML
pipeline: replays
stages:
  s: {from: replays.in, to: replays.out, plugin: builtin:filter, config: {field: n, gte: 1}, on_error: {dead_letter: replays.dead}}
YAML
  seq -f 'broken %g' 3000 | "$millstream" produce -b "$plain" -t replays.in
  start_run "$work/replays.yaml" --bootstrap "$plain"
  eventually has_count replays.dead 3000
  for _ in 1 2 3 4; do
    "$millstream" dlq replay -b "$plain" replays.dead --to replays.again &
    replays+=($!)
  done
  wait "${replays[@]}" || :
  "$millstream" dlq replay -b "$plain" replays.dead --to replays.again
  [ "$(read_topic replays.again | wc -l)" -eq 3000 ]
}

# has_rows TOPIC ROW ...: true if these are the live values of a table, in sorted order.
has_rows() {
  [ "$("$millstream" consume -b "$plain" -t "$1" --from beginning --until-end -f '%k\t%v\n' 2> /dev/null |
    awk -F '\t' '{ rows[$1] = $2 } END { for (key in rows) if (rows[key]) print rows[key] }' | sort)" = "$(printf '%s\n' "${@:2}")" ]
}

test_an_edited_query_is_rebuilt_beside_another_worker() {
  begin query query.in query.out
  cat > "$work/query.yaml" << YAML
pipeline: query
topics: {query.in: {columns: n int}}
stages:
  s: {sql: 'SELECT n % 3 AS g, count(*) AS c FROM "query.in" GROUP BY 1', to: query.out}
YAML
  seq -f '{"n":%g}' 60 | "$millstream" produce -b "$plain" -t query.in
  start_run "$work/query.yaml" --bootstrap "$plain"
  eventually has_rows query.out '{"g":'{0,1,2}',"c":20}'
  sed 's/n % 3/n % 2/' "$work/query.yaml" > "$work/edited.yaml"
  start_run "$work/edited.yaml" --bootstrap "$plain" --replace
  eventually has_rows query.out '{"g":'{0,1}',"c":30}'
  kill -9 "${workers[0]}"
  seq -f '{"n":%g}' 20 | "$millstream" produce -b "$plain" -t query.in
  eventually has_rows query.out '{"g":'{0,1}',"c":40}'
}

test_the_named_commands_grant_enough_rights_for_a_build() {
  begin built built.in built.out built.dead
  local login admin
  cat > "$work/built.yaml" << YAML
pipeline: built
topics: {built.in: {columns: n int}}
stages:
  s: {sql: 'SELECT n % 2 AS g, count(*) AS c FROM "built.in" GROUP BY 1', to: built.out, on_error: {dead_letter: built.dead}}
YAML
  login=(--bootstrap "$scram" --client-config "$(scram_config alice)")
  # The topics of a query's pieces are known only when a worker may plan it.
  for _ in 1 2; do
    fails "$millstream" run "$work/built.yaml" "${login[@]}" > "$work/rights"
    grant_named_rights
  done
  { seq -f '{"n":%g}' 60; echo '{"n":"bad"}'; } | "$millstream" produce -b "$plain" -t built.in
  start_run "$work/built.yaml" "${login[@]}" --admin 127.0.0.1:0
  eventually has_rows built.out '{"g":'{0,1}',"c":30}'
  admin=$(admin_of 0)
  fails "$millstream" pipeline checkpoint take built --admin "$admin" > "$work/rights"
  grant_named_rights
  eventually "$millstream" pipeline checkpoint take built --admin "$admin"
  seq -f '{"n":%g}' 20 | "$millstream" produce -b "$plain" -t built.in
  matches 'rebuilt s of built from checkpoint' "$("$millstream" pipeline rebuild built --since 0s --admin "$admin")"
  eventually has_rows built.out '{"g":'{0,1}',"c":40}'
  equal "" "$("$millstream" topic list -b "$plain" --internal | grep 'built.build-')" "topics of the build"
}

# acl OPTION ...: adds or removes a right of alice.
acl() {
  tool org.apache.kafka.tools.AclCommand --bootstrap-server "$scram" --command-config "$(scram_config admin)" \
    --allow-principal User:alice "$@" > /dev/null
}

has_in_status() { { "$millstream" status --admin "$(admin_of 0)" 2>&1 || :; } | grep "$1" > /dev/null; }

test_a_worker_of_edition_2_runs_only_while_it_can_know_the_writers() {
  begin hidden hidden.in hidden.totals hidden.later hidden.out
  local reader
  cat > "$work/hidden.yaml" << YAML
pipeline: hidden
edition: 2
stages:
  s: {from: hidden.later, to: hidden.out, tables: {t: hidden.totals}, plugin: builtin:enrich, config: {table: t, by: k}}
YAML
  cat > "$work/secret.yaml" << YAML
pipeline: secret
stages:
  s: {from: hidden.in, to: hidden.totals, plugin: builtin:aggregate, config: {by: k, values: {n: count}}}
YAML
  reader=("$work/hidden.yaml" --bootstrap "$scram" --client-config "$(scram_config alice)")
  fails "$millstream" run "${reader[@]}" > "$work/rights"
  matches 'Read on topics that begin with __millstream\.' "$(cat "$work/rights")"
  matches 'DescribeConfigs on topic hidden.later' "$(cat "$work/rights")"
  matches 'list these pipelines with --other-pipelines' "$(cat "$work/rights")"
  matches 'Read on topic __millstream.secret.documents' "$(fails "$millstream" run "${reader[@]}" --other-pipelines secret)"
  fails "$millstream" run "${reader[@]}" --other-pipelines "" > "$work/rights"
  grant_named_rights
  acl --add --operation Read --topic __millstream.secret.documents
  start_run "${reader[@]}" --other-pipelines secret --admin 127.0.0.1:0
  echo '{"k":0}' | "$millstream" produce -b "$plain" -t hidden.later
  eventually has_count hidden.out 1
  acl --remove --force --operation Read --topic __millstream.secret.documents
  start_run "$work/secret.yaml" --bootstrap "$plain"
  echo '{"k":"1.10"}' | "$millstream" produce -b "$plain" -t hidden.in
  eventually has_count hidden.totals 1
  echo '{"k":1.1}' | "$millstream" produce -b "$plain" -t hidden.later
  eventually has_in_status "Read on topic __millstream.secret.documents"
  has_count hidden.out 1
  acl --add --operation Read --topic __millstream.secret.documents
  echo '{"k":"1.10"}' | "$millstream" produce -b "$plain" -t hidden.later
  eventually has_count hidden.out 3
  equal '{"k":"1.10","t":{"k":"1.10","n":1}} {"k":0,"t":null} {"k":1.1,"t":null}' \
    "$(read_topic hidden.out | LC_ALL=C sort | paste -sd ' ')" "the lookups"
}

if ! is_secured; then
  set -- test_results_are_exact_if_one_of_two_workers_is_killed
elif [ "${1:-}" = --gate ]; then
  set -- test_results_are_exact_if_one_of_two_workers_is_killed test_all_missing_rights_are_named \
    test_example_jobs_are_exact_if_one_of_two_workers_is_killed test_an_example_job_reads_stdin_and_writes_stdout \
    test_a_wrong_connection_is_explained test_a_policy_may_forbid_all_settings_but_compaction test_all_missing_topics_are_named
fi
start_kafka
run_tests "$@"
