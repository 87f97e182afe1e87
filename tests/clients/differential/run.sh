#!/usr/bin/env bash
# Sends the same requests to Apache Kafka and to Millstream, and compares the answers field by field. This suite starts both
# servers itself. It prints the differences that differences.md does not explain. An argument is a part of the names of cases
# to run, like Produce. Their requests and answers are shown, too.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../access/servers.sh
. "$here/../access/servers.sh"

# The records of the cases are old, and the markers of transactions are new: Kafka would begin a segment between them, where
# a fetch ends. With shorter intervals, Kafka stops and starts faster, and notices sooner that a transaction has timed out.
configure '' log.retention.ms=-1 log.roll.ms=3153600000000 group.initial.rebalance.delay.ms=0 broker.heartbeat.interval.ms=200 \
  transaction.abort.timed.out.transaction.cleanup.interval.ms=20
start_servers "$here"/*.java "$here"/../access/{Json,Server}.java
# A restart begins a new leader epoch.
run_program Differential before || { tail -n 20 "$work"/*.log >&2; exit 1; }
stop_servers
start_servers
compare Differential "$here/differences.md" "$@"
