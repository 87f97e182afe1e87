#!/usr/bin/env bash
# franz-go: the client's own test suite, pointed at our broker. It produces, and reads back through chains of
# consumer groups with each balancer, and checks that every record passes exactly once, with and without transactions.
set -uo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../../support/patience.sh
. "$here/../../support/patience.sh"
version=v1.22.2
# Tests of what is not served: share groups and SCRAM.
skip='^(TestShareGroup.*|TestSCRAM.*)$'

work=${CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/millstream-clients}/franz-go-$version
if [ ! -x "$work/kgo.test" ]; then
  # The module cache is read-only, and go builds no tests of a dependency in place. The built tests stay in the cache:
  # go takes minutes to build them on a machine whose own build cache is empty.
  module=$(cd / && go mod download -json "github.com/twmb/franz-go@$version" | sed -n 's/^\t"Dir": "\(.*\)",$/\1/p')
  [ -d "$module" ] || { echo "can't download franz-go $version" >&2; exit 1; }
  rm -rf "$work" "$work.part"
  cp -r "$module" "$work.part" && chmod -R u+w "$work.part" || exit 1
  (cd "$work.part" && go test -c -o kgo.test ./pkg/kgo) && mv "$work.part" "$work" || exit 1
fi
programs=(transactions groups)
for program in "${programs[@]}"; do
  cmp -s "$here/$program.go" "$work-$program.go" && continue
  (cd "$work" && go build -o "$work-$program" "$here/$program.go") || exit 1
  cp "$here/$program.go" "$work-$program.go"
done
cd "$work/pkg/kgo" || exit 1
# A built test knows the options of `go test` by longer names: -test.run for -run.
options=("${@/#-/-test.}")
# GO_LOG is a file that keeps what the tests print.
log=${GO_LOG:-}
if [ -z "$log" ]; then
  log=$(mktemp)
  trap 'rm -f "$log"' EXIT
fi
KGO_SEEDS=$BOOTSTRAP KGO_TEST_RF=1 KGO_TEST_RECORDS=${KGO_TEST_RECORDS:-20000} \
  "$work/kgo.test" -test.timeout=10m -test.v -test.skip="$skip" "${options[@]}" > "$log" 2>&1
code=$?
# Options choose tests of the client's own suite.
if [ $# -eq 0 ]; then
  for program in "${programs[@]}"; do "$work-$program" "$BOOTSTRAP" "compat-franz-go-$RANDOM$RANDOM" >> "$log" 2>&1 || code=1; done
fi
count() { grep -c "^--- $1: " "$log"; }
[ $code -eq 0 ] || grep -vE '^(=== (RUN|CONT|PAUSE|NAME)|\s*--- (PASS|SKIP))' "$log" | tail -80
failed=$(count FAIL)
# A panic or a timeout ends the run without naming a test.
[ "$failed" -gt 0 ] || [ $code -eq 0 ] || failed=1
grep '^--- SKIP: ' "$log" | sed 's/^--- SKIP: /skipped: /'
echo "$(count PASS) $failed $(count SKIP)" > "${COUNTS:-/dev/null}"
exit $code
