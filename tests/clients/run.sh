#!/usr/bin/env bash
# Runs clients that others wrote against the broker at $BOOTSTRAP.
#
#   BOOTSTRAP=127.0.0.1:9092 tests/clients/run.sh [--gate | SUITE ...]
#
# Suites: kcat cli python kafkajs java groups franz-go, and for Millstream alone plugins and registry, with a node whose admin
# listener is $MILLSTREAM_ADMIN, and secure, kafka-tools, access, workers, mirror and differential, which start brokers of their own;
# without arguments, all of them but differential. What a suite needs is fetched with the client's own package manager into
# $CLIENTS_CACHE. The last line is "N passed, N failed, N skipped"; the exit code is 0 only if nothing failed.
#
# --gate runs the fixed part that .ci/run has time for: all of kcat, cli, python, kafkajs, plugins and registry, and some tests of
# java, groups, secure and workers.
set -uo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
export BOOTSTRAP=${BOOTSTRAP:-127.0.0.1:9092}
export CLIENTS_CACHE=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/millstream-clients}
# shellcheck source=../support/patience.sh
. "$here/../support/patience.sh"
suite_seconds_max=${SUITE_SECONDS_MAX:-$((wait_max * 3 / 2))}

starts_brokers() { [[ $1 == kafka-tools || $1 == access || $1 == workers || $1 == mirror || $1 == differential ]]; }

is_gate=
if [ "${1:-}" = --gate ]; then
  is_gate=1
  for suite in franz-go kafka-tools access mirror; do echo "skipped: $suite: --gate leaves out this suite"; done
  set -- kcat cli java groups python kafkajs secure plugins registry workers
fi
suites=("$@")
[ ${#suites[@]} -gt 0 ] || suites=(kcat cli python kafkajs java groups franz-go ${MILLSTREAM_ADMIN:+plugins registry secure kafka-tools access workers mirror})
others=()
for suite in "${suites[@]}"; do
  if [ ! -x "$here/$suite/run.sh" ]; then
    echo "no suite named $suite; there are: kcat cli python kafkajs java groups franz-go plugins registry secure kafka-tools access workers mirror differential" >&2
    exit 2
  fi
  starts_brokers "$suite" || others+=("$suite")
done
mkdir -p "$CLIENTS_CACHE"
host=${BOOTSTRAP%%,*}
if [ ${#others[@]} -gt 0 ] && [ "${others[*]}" != secure ] && ! (exec 3<>"/dev/tcp/${host%:*}/${host##*:}") 2>/dev/null; then
  echo "can't reach $host: start a broker there, or set BOOTSTRAP" >&2
  exit 2
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

run_suite() {
  local suite=$1 started=$SECONDS code passed failed skipped
  shift
  echo "== $suite"
  # A suite writes its counts into $COUNTS, as "PASSED FAILED [SKIPPED]"; one that dies before that has failed.
  COUNTS="$work/$suite" timeout --kill-after=10 "$suite_seconds_max" "$here/$suite/run.sh" "$@"
  code=$?
  passed=0 failed=1 skipped=0
  if [ -s "$work/$suite" ]; then
    read -r passed failed skipped < "$work/$suite"
    # Never let a suite that says it failed count as a success.
    if [ "$code" -ne 0 ] && [ "$failed" -eq 0 ]; then failed=1; fi
    if [ "$passed" -eq 0 ] && [ "$failed" -eq 0 ]; then failed=1; fi
  fi
  echo "-- $suite: $passed passed, $failed failed, ${skipped:-0} skipped in $((SECONDS - started)) s"
  echo "$passed $failed ${skipped:-0}" > "$work/total-$suite"
}

if [ -n "$is_gate" ]; then
  # Two lanes. secure uses the clients that python and kafkajs fetch, and plugins also the one of java.
  {
    run_suite java test_topics_are_created_listed_described_extended_and_deleted test_each_codec test_groups \
      test_transactions
    run_suite kcat
    run_suite cli
    run_suite registry
  } > "$work/output" 2>&1 &
  run_suite python
  run_suite kafkajs
  run_suite secure --gate
  wait
  run_suite workers --gate > "$work/workers-output" 2>&1 &
  run_suite plugins
  run_suite groups cooperative_members_migrate_and_go_back transactions_copy_each_record_once \
    a_static_member_keeps_its_partitions test_commands_show_and_guard_a_group test_an_empty_group_is_reset_and_deleted
  wait
  cat "$work/workers-output"
else
  # These wait for brokers most of the time: the others run meanwhile.
  for suite in "${suites[@]}"; do
    if starts_brokers "$suite"; then run_suite "$suite"; fi
  done > "$work/output" 2>&1 &
  for suite in "${others[@]}"; do run_suite "$suite"; done
  wait
fi
cat "$work/output"
read -r total_passed total_failed total_skipped < <(awk '{ p += $1; f += $2; s += $3 } END { print p, f, s }' "$work"/total-*)
echo "$total_passed passed, $total_failed failed, $total_skipped skipped"
[ "$total_failed" -eq 0 ]
