# shellcheck shell=bash
# Installs, upgrades and removes the .deb and the .rpm, each in a fresh Debian root where no systemd runs.
# shellcheck source=tests/packages/lib.sh
. "${BASH_SOURCE[0]%/*}/lib.sh"
ip link set lo up

install_deb() {
    cp "$1"/*.deb "$root/tmp/millstream.deb"
    chroot "$root" dpkg --install /tmp/millstream.deb
}
remove_deb() { chroot "$root" dpkg --purge millstream; }
# rpm does not know the packages of a Debian root.
install_rpm() { rpm --root "$root" --dbpath /var/lib/rpm --upgrade --nodeps "$1"/*.rpm; }
remove_rpm() { rpm --root "$root" --dbpath /var/lib/rpm --erase millstream; }

start_service() {
    local unit=$root/usr/lib/systemd/system/millstream.service command
    read -ra command < <(sed -n 's/^ExecStart=//p' "$unit")
    start_node node.log chroot "$root" setpriv --clear-groups --reuid "$(sed -n 's/^User=//p' "$unit")" \
        --regid "$(sed -n 's/^Group=//p' "$unit")" "${command[@]}"
}

for kind in deb rpm; do
    root=$dir/$kind
    cp -a "$WORK/debian/." "$root"
    mount_system "$root"
    client=(chroot --userspec nobody:nogroup "$root" millstream)
    configuration=$root/etc/millstream/server.properties

    "install_$kind" "$RELEASE"
    same "$kind: others can read neither data nor configuration" "millstream:millstream 700 root:millstream 640" \
        "$(chroot "$root" stat -c '%U:%G %a' /var/lib/millstream /etc/millstream/server.properties | xargs)"
    check_demo "${client[@]}"
    start_service
    same "$kind: the node listens only on loopback" 127.0.0.1 "$(ss -Hltn | awk '{ print $4 }' | cut -d : -f 1 | sort -u)"
    produce "${client[@]}"
    stop_node

    echo num.partitions=7 >>"$configuration"
    "install_$kind" "$WORK/next"
    same "$kind: an upgrade keeps the configuration" num.partitions=7 "$(tail -1 "$configuration")"
    start_service
    check_records "$kind: an upgrade keeps the records" "${client[@]}"
    stop_node

    "remove_$kind"
    same "$kind: the files are removed" "" "$(find "$root/usr" -name '*millstream*')"
    "install_$kind" "$WORK/next"
    start_service
    check_records "$kind: the data stays when the package is removed" "${client[@]}"
    stop_node
done
