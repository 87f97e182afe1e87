#!/usr/bin/env bash
# Checks the Go SDK: its module, its form, go vet, staticcheck, its unit tests and those of the templates. It builds no
# component: tests/languages does that.
#
# The first run compiles staticcheck into the user's cache directory, which takes a minute. --gate leaves it out.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)

cd "$root"
if gofmt -l sdk/go sdk/templates/go tests/languages/go | grep .; then
  echo "to format these files, run: gofmt -w FILE"
  exit 1
fi
(cd sdk/go && go mod tidy -diff)

# One project has all plugins, and uses the SDK as a new project does.
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT
cp -r sdk/templates/go/{any/go.mod,transform,count,source,sink} tests/languages/go/* "$project"
cd "$project"
rm -r libraries drivers # They need downloads.
go mod edit -replace "millstream=$root/sdk/go"

# The host can report an idle grant only if the component does not import the calls.
linked=$(GOOS=wasip1 GOARCH=wasm go list -deps ./{transform,count,source,sink,window,consumer,faults})
if grep -xE 'net/http|millstream/contract/(calls|http)' <<< "$linked"; then
  echo "a plugin that makes no calls must not link these packages"
  exit 1
fi

# The host refuses a sink without `to:` only if it imports the producer.
GOOS=wasip1 GOARCH=wasm go build -ldflags=-checklinkname=0 -o forward.wasm ./consumer
if ! grep -qa 'millstream:plugin/producer@' forward.wasm; then
  echo "a plugin that calls sink.Forward must import the producer"
  exit 1
fi

go vet millstream/... ./...
go test -vet=off millstream/... ./... | grep -v 'no test files'
[ "${1:-}" != --gate ] || { echo "skipped: staticcheck: --gate leaves it out"; exit 0; }

staticcheck_version=v0.8.2
tools=${XDG_CACHE_HOME:-$HOME/.cache}/millstream-ci/staticcheck-$staticcheck_version
[ -x "$tools/staticcheck" ] || GOBIN=$tools go install "honnef.co/go/tools/cmd/staticcheck@$staticcheck_version"
"$tools/staticcheck" -checks all millstream/... ./...
