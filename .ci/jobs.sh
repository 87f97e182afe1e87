# shellcheck shell=bash
# The environment of .ci/run and .ci/full, and those of their jobs that are more than one command.

export CI_CACHE=${XDG_CACHE_HOME:-$HOME/.cache}/millstream-ci

prepare() {
    if [ -z "${CARGO_TARGET_DIR:-}" ]; then
        CARGO_TARGET_DIR=$CI_CACHE/target
        # Two runs at a time would delete each other's files there.
        mkdir -p "$CI_CACHE"
        exec 9>"$CI_CACHE/lock"
        flock -n 9 || { echo "another run uses $CARGO_TARGET_DIR: this one waits"; flock 9; }
    fi
    case $CARGO_TARGET_DIR in /*) ;; *) CARGO_TARGET_DIR=$PWD/$CARGO_TARGET_DIR ;; esac
    export CARGO_TARGET_DIR CARGO_TERM_COLOR=never
    # Most runs compile each crate once, and incremental files would only slow that down.
    export CARGO_INCREMENTAL=0
    export RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/rustc
    export MILLSTREAM=$CARGO_TARGET_DIR/debug/millstream GUESTS_ARE_BUILT=1
    # The suites share the machine code of plugins. A node refuses a directory that others can write to.
    export CI_COMPILED=${XDG_CACHE_HOME:-$HOME/.cache}/millstream/compiled
    mkdir -p "$CI_COMPILED"
    chmod go-w "$CI_COMPILED"
}

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

# from_conda PROGRAM VERSION: puts the program on the PATH. Fails if it is missing and micromamba can't install it.
from_conda() {
    PATH=$PATH:$CI_CACHE/$1/bin
    command -v "$1" >/dev/null ||
        { command -v micromamba >/dev/null && micromamba create -y -q -p "$CI_CACHE/$1" -c conda-forge "$1=$2"; }
}

install_tools() {
    local channel packages
    channel=$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)
    rustup run "$channel" rustc --version || rustup toolchain install "$channel" --profile minimal --no-self-update
    rustup component add --toolchain "$channel" rustfmt clippy
    rustup target add --toolchain "$channel" wasm32-wasip2 wasm32-wasip1
    # A run that failed may have stopped its downloads in the middle of an installation.
    [ -z "$(ls -A /var/lib/dpkg/updates)" ] || as_root dpkg --configure --pending || true
    # The build needs the first two. With the last three, tests of clusters cut links between brokers and set their clocks.
    packages=(libssl-dev pkg-config kcat openssl iproute2 nftables libfaketime)
    if ! dpkg -s "${packages[@]}" >/dev/null 2>&1; then
        as_root apt-get update -qq
        as_root apt-get install -y -qq "${packages[@]}"
    fi
}

# Fetches what later jobs need. If a download fails, the suite that needs it tries again and reports the error.
download() {
    # shellcheck source=../tests/clients/lib.sh
    . tests/clients/lib.sh
    fetch_kafka_tools || true
    fetch_kafka_tools kafka-4.4.0 -Dkafka.version=4.4.0 -Dslf4j.binding=slf4j-simple || true
    as_root apt-get install -y -qq clang lld wasi-libc libclang-rt-dev-wasm32 || true
    as_root apt-get install -y -qq --no-install-recommends chromium fonts-dejavu-core || true
    node/console/install.sh || true
    bash -ec '. packaging/tools.sh; use_cyclonedx; use_nfpm; use_umoci' || true
} >/dev/null 2>&1

lint_workflows() {
    # shellcheck source=../packaging/tools.sh
    . packaging/tools.sh
    from_conda actionlint 1.7.12 || go_tool github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
    actionlint .github/workflows/*.yaml
}

# cargo_deny CHECK...
cargo_deny() {
    # Compiling it takes minutes.
    from_conda cargo-deny 0.19.0 || cargo install cargo-deny --version 0.20.2 --locked --quiet --debug
    cargo deny --locked check "$@"
}

check_advisories() {
    if [ -n "${MILLSTREAM_CI_ADVISORIES:-}" ]; then
        cargo_deny advisories
    else
        echo "skipped: advisories need a database from the open internet; set MILLSTREAM_CI_ADVISORIES=1"
    fi
}

# Removes our own crates from the target directory, unless cargo can tell which of them are up to date.
clean_target() {
    local gib_max=40 stamp=$CARGO_TARGET_DIR/built-from checkout
    if [ -d "$CI_CACHE/target" ] && [ "$CARGO_TARGET_DIR" = "$CI_CACHE/target" ] &&
        [ "$(du -s --block-size=1G "$CI_CACHE/target" | cut -f1)" -gt "$gib_max" ]; then
        rm -rf "${CI_CACHE:?}/target"
    fi
    # Cargo tells by their times whether files have changed, and those of another clone may be older than what was built.
    # It does not notice a change of the wrapper. A full run has files of its own, because its profile differs.
    checkout="$PWD $(stat --format '%i %W' .git) $(cksum <.ci/rustc)"
    if [ "$(cat "$stamp" 2>/dev/null)" != "$checkout" ]; then
        rm -f "$stamp"
        cargo clean --workspace --quiet
        cargo clean --workspace --quiet --target-dir "$CARGO_TARGET_DIR/guests" --profile guest-dev \
            --target wasm32-wasip2 --target wasm32-wasip1
    fi
    # Only cargo may make the directory, because it marks it then: the plugins are compiled beside the mark.
    [ ! -d "$CARGO_TARGET_DIR" ] || echo "$checkout" >"$stamp"
}

build_libraries() {
    clean_target
    .ci/cargo-part libraries build --workspace --locked --test cluster
}

build_plugins() {
    # Once their libraries are cached, the plugins are done sooner beside our other crates, in the next job.
    compgen -G "$CARGO_TARGET_DIR/guests/wasm32-wasip2/guest-dev/build/*/*/out/*.rlib" >/dev/null ||
        .ci/cargo-part plugins build --workspace --locked --test cluster
}

# with_node [VARIABLE=VALUE ...] COMMAND...: runs the command with a new node, whose environment has these variables.
with_node() {
    local settings=()
    while [[ $1 == *=* ]]; do settings+=("$1"); shift; done
    # The gate's node takes the machine code that `plugin build` has compiled: a plugin in Python would take a minute again.
    [ -n "${MILLSTREAM_FULL:-}" ] || settings+=("MILLSTREAM_CONFIG_PLUGIN_CACHE_DIR=$CI_COMPILED")
    # shellcheck source=../tests/support/node.sh
    . tests/support/node.sh
    data=$(mktemp -d)
    trap 'kill -9 ${node:+"$node"} 2>/dev/null || true; rm -rf "$data"' EXIT
    # It has free ports, because another run may have a node on this machine.
    node_stderr=2 start_on_free_ports "$data/out" "$data/node" "${settings[@]}"
    BOOTSTRAP=$kafka MILLSTREAM_ADMIN=$admin "$@"
    stop_node
    node=''
}

# check_sdks [--gate]: those for TypeScript, Python and Go.
check_sdks() {
    tests/sdk/js.sh
    tests/sdk/python.sh
    tests/sdk/go.sh "$@"
}

# Builds the example as a newcomer would.
build_hello_plugin() {
    cd examples/hello-plugin || return
    # In the clone: nothing would clean the SDK of another clone out of the cache.
    unset CARGO_TARGET_DIR RUSTC_WORKSPACE_WRAPPER "${!CARGO_PROFILE_@}"
    cargo test --locked --quiet
    cargo build --locked --quiet --release --target wasm32-wasip2
}

# check_target TARGET: in a target directory of its own, because clean_target does not clean other systems' files.
check_target() {
    unset RUSTC_WORKSPACE_WRAPPER
    export CARGO_TARGET_DIR=$CI_CACHE/cross
    cargo clean --workspace --quiet --target "$1"
    .ci/cross "$1"
}

# with_faults COMMAND...: runs Rust tests, and makes them fail if they would leave out what this machine can do.
with_faults() {
    if ip netns add "millstream-probe-$$"; then
        ip netns del "millstream-probe-$$"
        export MILLSTREAM_CLUSTER_FAULTS=required
    else
        echo "skipped: without the right to make network namespaces, no links are cut and no disks filled"
    fi
    # The client suites need Java, so keytool is there.
    export MILLSTREAM_KEYTOOL=required
    # A third of their time is waiting.
    export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) * 3 / 2))}
    # Other jobs have compiled the built-in plugins to machine code.
    mkdir -p "$CARGO_TARGET_DIR/tmp"
    cp -auf "$CI_COMPILED" "$CARGO_TARGET_DIR/tmp"
    "$@"
}

# rust_tests FILTER...: also the long tests, which are ignored otherwise. With --package, cargo would choose other
# features, and compile again.
rust_tests() { with_faults cargo test --workspace --locked --tests -- --include-ignored "$@"; }
