# shellcheck shell=bash
# Unpacks the image, and runs its default command as an engine would: with its user and variables, on a read-only root.
# shellcheck source=tests/packages/lib.sh
. "${BASH_SOURCE[0]%/*}/lib.sh"
ip link set lo up

archive=$(echo "$RELEASE"/*-image.tar)
# skopeo reads archives with podman's code.
inspect() { skopeo --tmpdir "$dir" inspect --config "$1" | jq -c .config; }
config=$(inspect "oci-archive:$archive")
same "the archive has Docker's form, too" "$config" "$(inspect "docker-archive:$archive:millstream:$version")"
same "the user is a number, and not root" 10001:10001 "$(jq -r .User <<<"$config")"
mapfile -t variables < <(jq -r '.Env[]' <<<"$config")
mapfile -t default_command < <(jq -r '.Entrypoint[], .Cmd[]' <<<"$config")
volume=$(jq -r '.Volumes | keys[]' <<<"$config")

mkdir layout
tar -xf "$archive" -C layout
umoci raw unpack --image "layout:$version" unpacked
mkdir root
mount --bind unpacked root
mount -o remount,bind,ro root
mount_system root

# as_user UID:GID: gives the container a new volume, and sets `inside` to the command that enters it.
as_user() {
    cp -a "unpacked$volume" "volume-$1"
    mount --bind "volume-$1" "root$volume"
    inside=(env -i "${variables[@]}" "$(command -v unshare)" --root "$dir/root" --wd "$(jq -r .WorkingDir <<<"$config")"
        --setuid "${1%:*}" --setgid "${1#*:}")
}

as_user 10001:10001
start_node node.log "${inside[@]}" "${default_command[@]}"
produce "$millstream"
# Published ports do not arrive at 127.0.0.1.
has "the node listens on all addresses" "$("$millstream" topic list --bootstrap 127.0.0.2:9092)" numbers
has "the console is inside" "$("${inside[@]}" sh -c 'wget -q -O - http://127.0.0.2:9644/')" "<title>"
stop_node
start_node node.log "${inside[@]}" "${default_command[@]}"
check_records "the volume keeps the records" "${inside[@]}" millstream
stop_node

as_user 4711:4711
start_node node.log "${inside[@]}" "${default_command[@]}"
produce "${inside[@]}" millstream
check_records "a user without a name can run a node" "$millstream"
stop_node
mount -t tmpfs tmp root/tmp
check_demo "${inside[@]}" millstream

has "the public authorities are inside" "$(cat root/etc/ssl/certs/ca-certificates.crt)" "BEGIN CERTIFICATE"
check_authorities unpacked/etc/ssl/certs/ca-certificates.crt "${inside[@]}" millstream
