# shellcheck shell=bash
# Runs Apache Kafka 4.4 and Millstream side by side, for the suites that compare their answers. Kafka listens on the port
# `base`, and Millstream on `base` + 2. Clients log in with SASL PLAIN. The user `admin` may do everything.
# shellcheck source=../lib.sh
. "${BASH_SOURCE[0]%/*}/../lib.sh"

millstream=$(find_millstream) || exit 1
fetch_kafka_tools kafka-4.4.0 -Dkafka.version=4.4.0 -Dslf4j.binding=slf4j-simple || exit 1
# The programs run only for seconds, so Java's optimizing compiler would cost more time than it saves.
java=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx512m -Dorg.slf4j.simpleLogger.defaultLogLevel=warn)

work=$(mktemp -d)
servers=()
stop_servers() {
  [ ${#servers[@]} -eq 0 ] || kill "${servers[@]}" 2> /dev/null
  wait
  servers=()
}
trap 'stop_servers; rm -rf "$work"' EXIT

# Kafka has two ports, and Millstream the next three.
find_ports 0 1 2 3 4

# configure USERS [SETTING ...]: writes the settings of both servers. USERS are more options of the login module.
configure() {
  local common
  common="sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
username=\"admin\" password=\"admin\" user_admin=\"admin\"$1;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
$(printf '%s\n' "${@:2}")"
  cat > "$work/kafka.properties" << PROPERTIES
$common
process.roles=broker,controller
node.id=1
listeners=SASL_PLAINTEXT://127.0.0.1:$base,CONTROLLER://127.0.0.1:$((base + 1))
listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=SASL_PLAINTEXT
sasl.mechanism.inter.broker.protocol=PLAIN
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:$((base + 1))
log.dirs=$work/kafka
# The broker is anonymous at its controller.
super.users=User:admin;User:ANONYMOUS
PROPERTIES
  cat > "$work/millstream.properties" << PROPERTIES
$common
listeners=SASL_PLAINTEXT://127.0.0.1:$((base + 2))
inter.broker.listener=127.0.0.1:$((base + 3))
admin.listener=127.0.0.1:$((base + 4))
data.dir=$work/millstream
log.dirs=$work/millstream/log
super.users=User:admin
PROPERTIES
}

# start_servers [SOURCE ...]: returns when both serve, and when these Java files are compiled.
start_servers() {
  local server javac=
  launch_node "$work/millstream.log" "$millstream" up --config "$work/millstream.properties"
  servers+=("$node")
  if [ $# -gt 0 ]; then
    javac -nowarn -d "$work/classes" -cp "$kafka_tools/*" "$@" > "$work/javac.log" 2>&1 &
    javac=$!
  fi
  if [ ! -d "$work/kafka" ]; then
    "${java[@]}" -cp "$kafka_tools/*" kafka.tools.StorageTool format --standalone --cluster-id bWlsbHN0cmVhbS1hY2Nlcw \
      --config "$work/kafka.properties" > "$work/kafka.log" 2>&1 || { cat "$work/kafka.log" >&2; exit 1; }
  fi
  "${java[@]}" -cp "$kafka_tools/*" kafka.Kafka "$work/kafka.properties" >> "$work/kafka.log" 2>&1 &
  servers+=($!)
  if [ -n "$javac" ]; then wait "$javac" || { cat "$work/javac.log" >&2; exit 1; }; fi
  until ! is_free "$base" && ! is_free $((base + 2)); do
    for server in "${servers[@]}"; do
      kill -0 "$server" 2> /dev/null || { tail -n 20 "$work/kafka.log" "$work/millstream.log" >&2; exit 1; }
    done
    read -rt 0.1 <> <(:) || :
  done
}

# run_program CLASS [ARGUMENT ...]: its first arguments are the ports of both servers.
run_program() {
  timeout "$wait_max" "${java[@]}" -cp "$work/classes:$kafka_tools/*" "$1" "$base" $((base + 2)) "${@:2}"
}

# compare CLASS [ARGUMENT ...]: runs a program whose output has a line `counts PASSED FAILED`.
compare() {
  local passed failed
  run_program "$@" > "$work/compared" || tail -n 20 "$work"/*.log
  grep -v '^counts ' "$work/compared"
  read -r _ passed failed < <(grep '^counts ' "$work/compared" || echo 'counts 0 1')
  echo "$passed $failed" > "${COUNTS:-/dev/null}"
  [ "$failed" -eq 0 ]
}
