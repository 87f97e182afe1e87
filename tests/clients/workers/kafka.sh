# shellcheck shell=bash
# Starts Apache Kafka in the version $KAFKA_VERSION. Its listeners are on the ports from `base` on:
#
#   +0  no TLS, no login   may do everything
#   +2  TLS and SCRAM      `admin` may do everything and `alice` nothing; the passwords are NAME-secret
#   +3  OAUTHBEARER        with the tokens of issuer.py, which listens on +5
#   +4  mutual TLS         the certificate in client.p12 may do everything
#
# Kafka 3 gets only the first: before 3.5, it has no SCRAM without ZooKeeper.
# shellcheck source=../lib.sh
. "${BASH_SOURCE[0]%/*}/../lib.sh"

version=${KAFKA_VERSION:-4.4.0}
fetch_kafka_tools "kafka-$version" -Dkafka.version="$version" -Dslf4j.binding=slf4j-simple || exit 1
work=$(mktemp -d)
java=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx512m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "$kafka_tools/*:$work/classes")

servers=()
trap 'kill -9 "${servers[@]}" 2> /dev/null; wait 2> /dev/null; rm -rf "$work"' EXIT
find_ports 0 1 2 3 4 5

is_secured() { [[ $version != 3.* ]]; }

# certificate NAME: writes NAME.pem, and NAME.p12 with the key and the password `store-secret`.
certificate() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj "/CN=$1" \
    -addext subjectAltName=IP:127.0.0.1 -keyout "$work/$1.key" -out "$work/$1.pem" 2> /dev/null &&
    openssl pkcs12 -export -in "$work/$1.pem" -inkey "$work/$1.key" -passout pass:store-secret -out "$work/$1.p12"
}

secured_settings() {
  cat << PROPERTIES
listeners=$plain,SASL_SSL://127.0.0.1:$((base + 2)),SASL_PLAINTEXT://127.0.0.1:$((base + 3)),SSL://127.0.0.1:$((base + 4))
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SSL:SSL
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:admin;User:CN=client
ssl.keystore.location=$work/broker.p12
ssl.keystore.type=PKCS12
ssl.keystore.password=store-secret
listener.name.ssl.ssl.client.auth=required
listener.name.ssl.ssl.truststore.location=$work/client.pem
listener.name.ssl.ssl.truststore.type=PEM
listener.name.sasl_ssl.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.sasl_plaintext.sasl.enabled.mechanisms=OAUTHBEARER
listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule \
required unsecuredLoginStringClaim_sub="broker";
listener.name.sasl_plaintext.oauthbearer.connections.max.reauth.ms=3600000
PROPERTIES
}

start_kafka() {
  local plain=PLAINTEXT://127.0.0.1:$base,CONTROLLER://127.0.0.1:$((base + 1)) users=()
  cat > "$work/kafka.properties" << PROPERTIES
process.roles=broker,controller
node.id=1
listeners=$plain
inter.broker.listener.name=PLAINTEXT
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:$((base + 1))
log.dirs=$work/kafka
auto.create.topics.enable=false
create.topic.policy.class.name=TopicPolicy
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000
PROPERTIES
  javac -nowarn -proc:none -d "$work/classes" -cp "$kafka_tools/*" "${BASH_SOURCE[0]%/*}/TopicPolicy.java" || exit 1
  if is_secured; then
    certificate broker && certificate client || exit 1
    secured_settings >> "$work/kafka.properties"
    users=(--add-scram 'SCRAM-SHA-512=[name=admin,password=admin-secret]' --add-scram 'SCRAM-SHA-512=[name=alice,password=alice-secret]')
  fi
  "${java[@]}" kafka.tools.StorageTool format --cluster-id bWlsbHN0cmVhbS1hY2Nlcw --config "$work/kafka.properties" \
    "${users[@]}" > "$work/kafka.log" 2>&1 || { cat "$work/kafka.log" >&2; exit 1; }
  "${java[@]}" kafka.Kafka "$work/kafka.properties" >> "$work/kafka.log" 2>&1 &
  servers+=($!)
  while is_free "$base" || { is_secured && is_free $((base + 2)); }; do
    kill -0 "${servers[0]}" 2> /dev/null || { tail -n 20 "$work/kafka.log" >&2; exit 1; }
    read -rt 0.1 <> <(:) || :
  done
}
