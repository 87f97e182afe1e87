# shellcheck shell=bash
# How the tests that are shell scripts wait, and how they report what they skip. patience.py has the same rule.

# The seconds for which a test waits without progress.
patience=$(awk -v factor="${MILLSTREAM_TEST_PATIENCE:-1}" 'BEGIN { print int(120 * factor) }')
# For the programs in Java and Go that the scripts start.
export PATIENCE_SECONDS=$patience
# The limit of a wait whose value keeps changing, and of a long step that shows no progress, such as a boot.
wait_max=$((5 * patience))

# eventually COMMAND...: polls until the command succeeds. A command that waits for work of some size sets `observed`
# to the value that it has seen. Each change of that value is progress. `within=SECONDS eventually` replaces the patience.
eventually() {
  local observed='' last_observed='' wait_began=$SECONDS changed_at=$SECONDS
  until "$@"; do
    [ "$observed" = "$last_observed" ] || last_observed=$observed changed_at=$SECONDS
    if ((SECONDS - changed_at > ${within:-$patience} || SECONDS - wait_began > wait_max)); then
      echo "FAILED: not after $((SECONDS - wait_began)) s: $*${observed:+; the last value is $observed}" >&2
      return 1
    fi
    read -rt 0.2 <> <(:) || :
  done
}

# skip TEST REASON: reports that a test, or a part of it, does not run here.
skip() { echo "skipped: $1: $2"; }
