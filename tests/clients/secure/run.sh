#!/usr/bin/env bash
# Runs all clients with a secured node, which this suite starts itself. The user `compat` may only use topics and groups
# whose names begin with `compat-`. As that user, the suite runs a quick part of each other suite, and checks that
# requests without permission are refused. With --gate, it leaves out franz-go and most of Kafka's tools.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../lib.sh
. "$here/../lib.sh"
millstream=$(find_millstream) || exit 1
fetch_kafka_tools || exit 1
cache=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/millstream-clients}
counts_file=${COUNTS:-/dev/null}

umask 077
work=$(mktemp -d)
find_ports 0 1 2 3
export BOOTSTRAP=127.0.0.1:$base MILLSTREAM_ADMIN=https://127.0.0.1:$((base + 2))
with_certificates=127.0.0.1:$((base + 1))
security=$work/data/security

# An issuer of tokens: its key, and the set of public keys that the node reads.
export TOKEN_KEY=$work/issuer.key TOKEN_ISSUER=https://issuer.example
openssl genrsa -out "$TOKEN_KEY" 2048 2> /dev/null
openssl rsa -in "$TOKEN_KEY" -noout -modulus | python3 -c '
import base64, json, sys
modulus = base64.urlsafe_b64encode(bytes.fromhex(sys.stdin.read().strip().split("=")[1])).decode().rstrip("=")
print(json.dumps({"keys": [{"kty": "RSA", "kid": "key", "alg": "RS256", "n": modulus, "e": "AQAB"}]}))' > "$work/jwks.json"
cat > "$work/server.properties" << P
listeners=SASL_SSL://$BOOTSTRAP,SSL://$with_certificates
listener.name.ssl.ssl.client.auth=required
sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256,PLAIN,OAUTHBEARER
sasl.oauthbearer.jwks.endpoint.url=file:$work/jwks.json
sasl.oauthbearer.expected.issuer=$TOKEN_ISSUER
listener.name.sasl_ssl.oauthbearer.sasl.oauthbearer.expected.audience=millstream
P
trap 'stop_node 2> /dev/null; rm -rf "$work"' EXIT
start_node "$work/log" "$millstream" up --secure --config "$work/server.properties" --data-dir "$work/data" \
  --password-file "$work/admin" --admin "127.0.0.1:$((base + 2))" --inter-broker "127.0.0.1:$((base + 3))" || exit 1

# settings_of USER PASSWORD: puts both into copies of the files that the node has written for clients.
settings_of() {
  sed "s/\"admin\"/\"$1\"/; s/PASSWORD/$2/" "$security/client.properties" > "$work/$1.properties"
  sed "s/=admin$/=$1/; s/PASSWORD/$2/" "$security/kcat.conf" > "$work/$1.conf"
}
# as USER COMMAND...: runs a client with that user's settings.
as() { SECURITY_PROPERTIES=$work/$1.properties KCAT_CONFIG=$work/$1.conf MILLSTREAM_CLIENT_CONFIG=$work/$1.properties "${@:2}"; }
# m ARGUMENTS...: runs `millstream`, which stores its logins in the directory of this run.
m() { XDG_CONFIG_HOME=$work timeout "$patience" "$millstream" "$@"; }
acls() { tool org.apache.kafka.tools.AclCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
configs() { tool kafka.admin.ConfigCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
topics() { tool org.apache.kafka.tools.TopicCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
groups() { tool org.apache.kafka.tools.consumer.group.ConsumerGroupCommand --bootstrap-server "$BOOTSTRAP" "$@"; }
produce() { tool org.apache.kafka.tools.ConsoleProducer --bootstrap-server "$BOOTSTRAP" "$@"; }
consume() { tool org.apache.kafka.tools.consumer.ConsoleConsumer --bootstrap-server "$BOOTSTRAP" "$@"; }

# Only the administrator may use this topic.
export PRIVATE=private-$run_id
prepare() {
  settings_of admin "$(cat "$work/admin")"
  settings_of compat 'of-compat'
  m login --ca "$security/authorities.pem" --password-file "$work/admin"
  as admin configs --alter --entity-type users --entity-name compat --add-config 'SCRAM-SHA-512=[password=of-compat]'
  as admin acls --add --allow-principal User:compat --allow-principal User:robot --operation all \
    --topic compat- --group compat- --resource-pattern-type prefixed
  as admin m topic create "$PRIVATE"
  # As docs/guides/security.md says.
  cd "$work"
  openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=alice -keyout alice.key -out alice.csr
  echo extendedKeyUsage=clientAuth > client.ext
  openssl x509 -req -in alice.csr -CA "$security/authority.pem" -CAkey "$security/authority.pem" -days 365 \
    -extfile client.ext -out alice.crt
}
(set -euo pipefail; prepare) > "$work/said" 2>&1
code=$?
if [ $code -ne 0 ]; then cat "$work/said" "$work/log" >&2; exit $code; fi
# user NAME: creates a user, who has no permissions yet.
user() {
  echo "of-$1" | m user create "$1" --password-file -
  settings_of "$1" "of-$1"
}

test_kcat_is_refused() {
  matches 'Topic authorization failed' "$(echo x | fails as compat kcat -P -t "$PRIVATE")"
  matches 'Group authorization failed|may not describe the group' "$(fails as compat timeout "$patience" kcat -G private "compat-$run_id")"
  settings_of stranger wrong
  matches 'uthentication failed' "$(fails as stranger kcat -L -m 5)"
}

test_plain_and_a_client_certificate() {
  local topic; topic=$(fresh)
  echo plain | as compat kcat -P -t "$topic" -p 0 -X sasl.mechanisms=PLAIN
  printf '%s\n' security.protocol=SSL "ssl.ca.location=$security/authorities.pem" > "$work/nobody.conf"
  matches 'ertificate|Disconnected' "$(fails kcat -F "$work/nobody.conf" -b "$with_certificates" -L -m 5)"
  (cat "$work/nobody.conf"; echo "ssl.certificate.location=$work/alice.crt"; echo "ssl.key.location=$work/alice.key") > "$work/alice.conf"
  matches 'authorization failed' "$(fails kcat -F "$work/alice.conf" -b "$with_certificates" -C -e -t "$topic")"
  m acl add --allow-principal User:CN=alice --operation read --topic "$topic"
  equal plain "$(kcat -F "$work/alice.conf" -b "$with_certificates" -C -e -q -t "$topic")"
}

test_a_producer_writes_and_a_consumer_reads() {
  local topic; topic=orders-$run_id
  user shop
  user billing
  as admin topics --create --topic "$topic" --partitions 1
  as admin acls --add --allow-principal User:shop --producer --topic "$topic"
  m acl add --allow-principal User:billing --consumer --topic "$topic" --group billing
  seq 3 | as shop produce --topic "$topic"
  equal "$(seq 3)" "$(as billing consume --topic "$topic" --group billing --from-beginning --max-messages 3 2> /dev/null)"
  matches TopicAuthorizationException "$(echo x | as shop produce --sync --topic "$PRIVATE" 2>&1 || :)"
  # A client that may not write to any topic gets no producer id either.
  matches ClusterAuthorizationException "$(echo x | as billing produce --sync --topic "$topic" 2>&1 || :)"
  matches GroupAuthorizationException "$(as shop groups --describe --group billing 2>&1 || :)"
  equal "$topic" "$(as billing topics --list)"
  matches "User:billing.*operation=READ" "$(as admin acls --list --topic "$topic")"
  as admin acls --remove --force --allow-principal User:shop --producer --topic "$topic"
  matches 'may not|authoriz' "$(echo x | fails as shop m produce -t "$topic")"
}

test_users_and_quotas_are_set_with_kafkas_tool() {
  local topic started took; topic=$(fresh)
  user slow
  m acl add --allow-principal User:slow --producer --topic "$topic"
  as admin configs --alter --entity-type users --entity-name slow --add-config producer_byte_rate=10000
  matches 'producer_byte_rate=10000' "$(as admin configs --describe --entity-type users --entity-name slow)"
  matches 'SCRAM-SHA-512=iterations=' "$(as admin configs --describe --entity-type users --entity-name slow)"
  started=$(date +%s%N)
  # The quota is an average over about ten seconds, and this exceeds it.
  seq -f '%01000g' 120 | as slow kcat -P -t "$topic" -p 0 -X linger.ms=0 -X batch.num.messages=10 -X max.in.flight=1
  took=$((($(date +%s%N) - started) / 1000000))
  echo "120 KB at 10 KB/s took $took ms"
  [ $took -gt 1000 ]
  matches 'ClusterAuthorizationException' \
    "$(fails as compat configs --alter --entity-type users --entity-name slow --delete-config producer_byte_rate)"
}

test_tools_for_operators_log_in() {
  matches 'LeaderId: +1' "$(as admin tool org.apache.kafka.tools.MetadataQuorumCommand --bootstrap-server "$BOOTSTRAP" describe --status)"
  matches "\"partition\":\"$PRIVATE-0\"" \
    "$(as admin tool org.apache.kafka.tools.LogDirsCommand --bootstrap-server "$BOOTSTRAP" --describe --topic-list "$PRIVATE")"
  matches ClusterAuthorizationException \
    "$(fails as compat tool org.apache.kafka.tools.MetadataQuorumCommand --bootstrap-server "$BOOTSTRAP" describe --status)"
}

test_millstream_lists_and_aborts_transactions() {
  local topic id mechanism; topic=$(fresh) id=$(fresh id)
  as admin m topic create "$topic" -p 1
  as admin timeout "$patience" java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m -cp "$kafka_tools/*" \
    "$here/../java/Transactions.java" "$BOOTSTRAP" open "$topic" "$id" 600000
  for mechanism in SCRAM-SHA-512 PLAIN; do
    matches "$id +Ongoing" "$(as admin m txn list -X "sasl.mechanism=$mechanism")"
  done
  matches "$id: Ongoing" "$(as admin m txn describe "$id")"
  # An ordinary user does not see it.
  equal '' "$(as compat m txn list | grep "$id" || :)"
  equal "aborted the transaction of $id" "$(as admin m txn abort "$id")"
  # With a certificate in place of a password.
  local tls=(-b "$with_certificates" -X security.protocol=SSL -X "ssl.ca.location=$security/authorities.pem")
  m acl add --allow-principal User:CN=alice --operation describe --transactional-id "$id"
  matches "$id +(Empty|CompleteAbort)" \
    "$(m txn list "${tls[@]}" -X "ssl.certificate.location=$work/alice.crt" -X "ssl.key.location=$work/alice.key")"
  openssl pkcs12 -export -in "$work/alice.crt" -inkey "$work/alice.key" -passout pass:secret -out "$work/alice.p12"
  matches "$id +(Empty|CompleteAbort)" \
    "$(m txn list "${tls[@]}" -X "ssl.keystore.location=$work/alice.p12" -X ssl.keystore.password=secret)"
}

test_franz_go() {
  local source=$cache/franz-go-client
  if ! cmp -s "$here/client.go" "$source.go"; then
    (cd "$cache"/franz-go-v*/ && go build -o "$source" "$here/client.go")
    cp "$here/client.go" "$source.go"
  fi
  "$source" "$BOOTSTRAP" "$security/authorities.pem" compat of-compat "$(fresh)" "$PRIVATE"
}

test_a_pipeline_gets_no_more_than_its_owner_has() {
  local token file=$work/pipeline.yaml
  # There is no built-in sink that counts.
  sed -E "/count|sinks/d; s/RUN/$run_id/g; s/([a-z]+)\.wasm/builtin:\1/" "$here/../plugins/pipeline.yaml" > "$file"
  user deployer
  m acl add --allow-principal User:deployer --operation alter --cluster
  token=$(echo of-deployer | m login --print --user deployer --password-file - --ca "$security/authorities.pem")
  matches "may not|needs|permission" "$(MILLSTREAM_TOKEN=$token fails m apply "$file")"
  m acl add --allow-principal User:deployer --operation all --topic compat- --group compat- --resource-pattern-type prefixed
  MILLSTREAM_TOKEN=$token m apply "$file"
  as compat java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m -cp "$kafka_tools/*" "$here/../plugins/Plugins.java" \
    "$BOOTSTRAP" "compat-$run_id-checked" "compat-$run_id-masked"
}

passed=0 failed=0 skipped=0
# part SUITE [ARGUMENT ...]: runs a part of another suite, or the tests above, and counts.
part() {
  local ok='' bad='' left_out=''
  rm -f "$work/counts"
  if [ "$1" = secure ]; then
    COUNTS=$work/counts run_tests "${@:2}"
  else
    COUNTS=$work/counts as compat "$here/../$1/run.sh" "${@:2}"
  fi
  if [ -s "$work/counts" ]; then read -r ok bad left_out < "$work/counts"; fi
  # A part that ended without writing its counts has failed.
  passed=$((passed + ${ok:-0})) failed=$((failed + ${bad:-1}))
  # The other suites run whole by themselves.
  [ "$1" != secure ] || skipped=${left_out:-0}
}

if [ $# -gt 0 ] && [ "$1" != --gate ]; then
  run_tests "$@"
  exit
fi
part kcat test_a_topic_is_created_by_producing test_each_codec_comes_back_as_it_went test_a_group_goes_on_where_it_stopped
part cli test_topics_are_created_described_and_deleted test_what_is_produced_is_consumed test_groups
part python -k 'test_security or test_a_group_goes_on_where_it_committed or test_idempotently_with_each_codec or test_topics_are_created_listed'
part kafkajs --test-name-pattern='permission|goes on where it committed|idempotent producer|topics are created'
if [ "${1:-}" = --gate ]; then
  skip "java and franz-go with a secured node" "--gate leaves them out"
  part secure test_a_pipeline_gets_no_more_than_its_owner_has test_kcat_is_refused \
    test_millstream_lists_and_aborts_transactions test_plain_and_a_client_certificate
else
  part java test_groups
  part secure
  # The tests of franz-go choose the names of their topics and groups, so `alice` may use all.
  m acl add --allow-principal User:CN=alice --operation all --topic '*' --group '*'
  BOOTSTRAP=$with_certificates KGO_TEST_TLS=ca:$security/authorities.pem,cert:$work/alice.crt,key:$work/alice.key \
    part franz-go -run 'TestPing|TestGroupSimple|TestClient_Produce$'
fi
echo "$passed $failed $skipped" > "$counts_file"
[ "$failed" -eq 0 ]
