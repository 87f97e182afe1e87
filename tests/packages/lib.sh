# shellcheck shell=bash
# shellcheck disable=SC2034 # the tests use these variables
# The checks that the tests of packages share. run.sh sets RELEASE, and WORK, which has the unpacked tarball.
set -Eeuo pipefail
trap 'echo "FAILED: line $LINENO of ${BASH_SOURCE[0]##*/}: $BASH_COMMAND" >&2' ERR

repository=$(realpath "${BASH_SOURCE[0]%/*}/../..")
# shellcheck source=tests/support/node.sh
. "$repository/tests/support/node.sh"
tarball=$WORK/tarball
millstream=$tarball/bin/millstream
version=$("$millstream" --version | cut -d ' ' -f 2)
access_log=$repository/examples/access-log/access.log
dir=$(mktemp -d -p "$WORK")
chmod 755 "$dir"
cd "$dir"

# same NAME EXPECTED FOUND
same() {
    [ "$2" = "$3" ] || { printf 'FAILED: %s\nexpected: %.500s\nfound: %.500s\n' "$1" "$2" "$3" >&2; exit 1; }
    echo "ok: $1"
}

# has NAME TEXT PART
has() {
    [[ $2 == *"$3"* ]] || { printf 'FAILED: %s\nexpected a part: %s\nfound: %.2000s\n' "$1" "$3" "$2" >&2; exit 1; }
    echo "ok: $1"
}

# mount_system ROOT: gives it /proc and the devices that a container has.
mount_system() {
    mount -t proc proc "$1/proc"
    mount -t tmpfs -o mode=755 dev "$1/dev"
    cp -a /dev/{null,zero,random,urandom} "$1/dev"
}

# check_demo MILLSTREAM...: compares the demo's counts with those of awk.
check_demo() {
    local expected
    expected=$(awk '/" [45][0-9][0-9] [0-9-]/ { errors++ } END { print NR, errors }' "$access_log")
    same "the demo counts lines and errors" "$expected" \
        "$("$@" demo --json --listen 127.0.0.1:0 --admin 127.0.0.1:0 | tail -1 | jq -r '"\(.read) \(.kept)"')"
}

# produce MILLSTREAM...; check_records NAME MILLSTREAM...: both use the node at the default port.
produce() {
    "$@" topic create numbers --bootstrap 127.0.0.1:9092 >/dev/null
    seq 1000 | "$@" produce --topic numbers --bootstrap 127.0.0.1:9092 >/dev/null
}
check_records() {
    same "$1" "$(seq 1000 | xargs)" \
        "$("${@:2}" consume --topic numbers --from beginning --max 1000 --timeout "$wait_max" --bootstrap 127.0.0.1:9092 | xargs)"
}

# check_authorities FILE MILLSTREAM...: librdkafka trusts a node if, and only if, FILE has the node's authority.
check_authorities() {
    start_node node.log "$millstream" up --secure --data-dir secured --password-file password
    local list=("${@:2}" topic list --bootstrap 127.0.0.1:9092 -X security.protocol=SASL_SSL -X sasl.mechanism=SCRAM-SHA-512
        -X sasl.username=admin -X "sasl.password=$(cat password)")
    has "an unknown authority is refused" "$("${list[@]}" 2>&1 || true)" "can't be verified"
    cat secured/security/authorities.pem >>"$1"
    "${list[@]}" >/dev/null
    echo "ok: the system's authorities are trusted"
    stop_node
}
