# shellcheck shell=bash disable=SC2034 # the tests use the addresses
# Starts and stops the nodes of the tests that are shell scripts.
# shellcheck source=tests/support/patience.sh
. "${BASH_SOURCE[0]%/*}/patience.sh"

# launch_node LOG COMMAND...: sets `node` to the process id. With node_stderr=2, only stdout goes to the log.
launch_node() {
  : > "$1"
  "${@:2}" >> "$1" 2>&"${node_stderr:-1}" &
  node=$!
}

# wait_for_node LOG: returns when the node is ready. Prints the log and fails if the node ends, or takes too long.
wait_for_node() {
  local deadline=$((SECONDS + wait_max))
  until grep -q 'ready: .*Kafka clients' "$1"; do
    if ! kill -0 "$node" 2> /dev/null || [ "$SECONDS" -ge "$deadline" ]; then
      { cat "$1"; echo "FAILED: the node has ended, or is not ready after $wait_max s"; } >&2
      return 1
    fi
    sleep 0.1
  done
}

# start_node LOG COMMAND...: does both.
start_node() { launch_node "$@"; wait_for_node "$1"; }

# start_on_free_ports LOG DATA_DIR [VARIABLE=VALUE ...]: starts $MILLSTREAM, and sets `kafka` and `admin`.
start_on_free_ports() {
  start_node "$1" env "${@:3}" "$MILLSTREAM" up --data-dir "$2" --{listen,admin,inter-broker}=127.0.0.1:0 || return
  read -r kafka admin < <(sed -n 's|.*ready: Kafka clients on \(.*\), admin on http://\(.*\)|\1 \2|p' "$1")
}

# stop_node: sends SIGTERM, if a node was started, and returns its exit code.
stop_node() { [ -z "${node:-}" ] || { kill "$node"; wait "$node"; }; }
