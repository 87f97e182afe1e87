# shellcheck shell=bash
# Installs the tools of a release. Each has a pinned version, and a directory of its own in the user's cache directory.

cache=${XDG_CACHE_HOME:-$HOME/.cache}/millstream-release
sudo=$([ "$(id -u)" = 0 ] || echo sudo)

fail() { echo "error: $*" >&2; exit 1; }

# need_packages NAME...: installs packages of Debian or Ubuntu, unless they are there.
need_packages() {
    [ "$(dpkg-query -W -f '${db:Status-Status}\n' "$@" 2>&1 | sort -u)" != installed ] || return 0
    $sudo apt-get update -qq
    $sudo apt-get install -y -qq --no-install-recommends "$@"
}

# go_tool MODULE@VERSION: builds the program, and puts it on the PATH. Go checks its sources against their checksums.
go_tool() {
    local name=${1##*/}
    local dir=$cache/${name/@v/-}
    if [ ! -x "$dir/${name%@*}" ]; then
        command -v go >/dev/null || fail "can't build ${name%@*}: install Go"
        mkdir -p "$dir"
        # `go install MODULE@VERSION` refuses modules with replace directives, such as umoci.
        (cd "$dir" && echo 'module tool' >go.mod && go get "$1" && CGO_ENABLED=0 go build -o . "${1%@*}")
    fi
    PATH=$dir:$PATH
}

# python_tool NAME REQUIREMENT...: makes a virtual environment, and puts it on the PATH.
python_tool() {
    local dir=$cache/$1
    shift
    if [ "$(cat "$dir/requirements" 2>/dev/null)" != "$*" ]; then
        python3 -c 'import ensurepip' 2>/dev/null || need_packages python3-venv
        python3 -m venv --clear "$dir"
        "$dir/bin/pip" install --quiet --disable-pip-version-check "$@"
        echo "$*" >"$dir/requirements"
    fi
    PATH=$dir/bin:$PATH
}

use_zig() { python_tool zig ziglang==0.17.1 cargo-zigbuild==0.25.1; }
use_cyclonedx() { python_tool cyclonedx 'cyclonedx-python-lib[json-validation]==11.14.0'; }
use_nfpm() { go_tool github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0; }
use_umoci() { go_tool github.com/opencontainers/umoci/cmd/umoci@v0.6.0; }
