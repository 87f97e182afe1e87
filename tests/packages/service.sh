# shellcheck shell=bash
# Boots a Debian root with systemd-nspawn, and runs the .deb's service under its systemd, with all of its hardening.
# shellcheck source=tests/packages/lib.sh
. "${BASH_SOURCE[0]%/*}/lib.sh"
ip link set lo up

cp -a "$WORK/debian/." root
cp "$RELEASE"/*.deb root/opt/first.deb
cp "$WORK"/next/*.deb root/opt/next.deb

# The container gets a control group below that of this test, and sees no other.
mount -t tmpfs run /run
mkdir cgroups
mount -t cgroup2 cgroup2 cgroups
group=cgroups$(sed -n 's/^0:://p' /proc/self/cgroup)/millstream-test-${dir##*.}
mkdir "$group"
# shellcheck disable=SC2016 # the inner shells expand it
bash -c 'echo $$ >"$0/cgroup.procs" && exec unshare --cgroup --pid --fork --mount-proc sh -c "$1"' "$group" '
    mount -t tmpfs hidden /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup &&
    exec systemd-nspawn --quiet --register=no --keep-unit --link-journal=no --console=passive --directory root --boot' \
    >container.log 2>&1 &
container=$!
shut_down() {
    [ $? = 0 ] || inside journalctl --no-pager --lines 40 --unit millstream || true
    kill "$(pgrep --parent "$container")" || true
    wait "$container" || true
    find "$group" -depth -type d -delete
}
trap shut_down EXIT

inside() { nsenter --target "$(pgrep --oldest --exact systemd)" --all "$@"; }
has_booted() {
    kill -0 "$container" 2>/dev/null || { cat container.log; echo "FAILED: systemd-nspawn has ended" >&2; exit 1; }
    [[ $(inside systemctl is-system-running 2>&1) =~ ^(running|degraded)$ ]]
}
property() { inside systemctl show --value --property "$1" millstream; }
is() { [ "$(property "$1")" = "$2" ]; }
serves() { [[ $(inside journalctl --output cat "_SYSTEMD_INVOCATION_ID=$(property InvocationID)") == *"ready: "* ]]; }
within=$wait_max eventually has_booted

inside dpkg --install /opt/first.deb
same "the installation starts no broker" inactive "$(property ActiveState)"
inside systemctl enable --now millstream
within=$wait_max eventually serves
first=$(property MainPID)
same "the broker has no capabilities, and a filter of system calls" "0000000000000000 1 2" \
    "$(inside grep -E '^(CapBnd|NoNewPrivs|Seccomp):' "/proc/$first/status" | cut -f 2 | xargs)"
produce inside millstream

cat >root/opt/pipeline.yaml <<'END'
pipeline: large
topics:
  amounts: {partitions: 1}
  large: {partitions: 1}
stages:
  filter: {from: amounts, to: large, plugin: builtin:filter, config: {field: amount, gt: 7}}
END
inside millstream apply /opt/pipeline.yaml --admin 127.0.0.1:9644
amounts() { seq -f '{"amount":%g}' "$@"; }
amounts 10 | inside millstream produce --topic amounts --bootstrap 127.0.0.1:9092
same "a plugin is compiled and runs" "$(amounts 8 10)" \
    "$(inside millstream consume --topic large --from beginning --max 3 --timeout "$wait_max" --bootstrap 127.0.0.1:9092)"

inside dpkg --install /opt/next.deb
within=$wait_max eventually serves
[ "$(property MainPID)" != "$first" ]
check_records "an upgrade restarts the broker, which keeps the records" inside millstream

inside dpkg --remove millstream
same "the removal stops the broker" "" "$(pgrep --exact millstream || true)"
same "the removal disables the service" "" "$(find root/etc/systemd -name 'millstream*')"
inside dpkg --install /opt/next.deb
inside systemctl start millstream
within=$wait_max eventually serves
check_records "the data stays" inside millstream

echo no.such.key=1 >>root/etc/millstream/server.properties
inside systemctl restart millstream
within=$wait_max eventually is ActiveState failed
same "a wrong configuration is not tried again" "2 0" "$(property ExecMainStatus) $(property NRestarts)"

# The steps of docs/guides/install.md for a secured broker.
sed -i '/^no.such.key/d' root/etc/millstream/server.properties
find root/var/lib/millstream -mindepth 1 -delete
start_node node.log inside runuser -u millstream -- millstream up --config /etc/millstream/server.properties --secure \
    --password-file /var/lib/millstream/password
kill "$(pgrep --exact millstream)"
wait "$node"
inside systemctl start millstream
within=$wait_max eventually serves
has "the service stays secured" "$(inside journalctl --output cat --unit millstream)" "admin on https://"
