#!/usr/bin/env bash
# Tests the files of a release.
#
#   MILLSTREAM=target/debug/millstream tests/packages/run.sh [--gate] [PART ...]    packages this binary first
#   tests/packages/run.sh --release DIR [PART ...]                                  takes the files of packaging/release
#
# PART is a script of this directory: files, image, lint, install, service or portable. --gate runs the first two.
# Nodes run as root's children in namespaces of their own, with a network that has only loopback. So they can use the
# default ports, and they end with their test. $DEBIAN_ROOT names a root of an earlier debootstrap, which is copied.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=tests/clients/lib.sh
. "$here/../clients/lib.sh"
# shellcheck source=packaging/tools.sh
. "$here/../../packaging/tools.sh"

parts=(files image lint install service portable) release='' skips=0
while [[ ${1:-} == --* ]]; do
    case $1 in
        --gate) skips=$((${#parts[@]} - 2)) parts=(files image) ;;
        --release) release=$(realpath "${2:?--release needs a directory}"); shift ;;
        *) fail "unknown option $1" ;;
    esac
    shift
done
[ $# = 0 ] || parts=("$@")

work=$(mktemp -d)
# Other users run the programs in it.
chmod 755 "$work"
trap '$sudo rm -rf --one-file-system "$work"' EXIT
need_packages binutils jq rpm skopeo groff-base zsh systemd iproute2
use_cyclonedx
use_umoci

if [ -z "$release" ]; then
    release=$work/release
    strip -o "$work/stripped" "$(find_millstream)"
    "$here/../../packaging/release" --binary "$work/stripped" --fast --out "$release"
fi
mkdir "$work/tarball"
tar -xf "$release"/*-linux.tar.gz --strip-components 1 -C "$work/tarball"
binary=$work/tarball/bin/millstream

# Makes a Debian root, and the packages that it is upgraded to.
prepare_debian() {
    [ ! -d "$work/next" ] || return 0
    "$here/../../packaging/release" --binary "$binary" --fast --revision 999 --out "$work/next" deb rpm
    if [ -n "${DEBIAN_ROOT:-}" ]; then ln -s "$(realpath "$DEBIAN_ROOT")" "$work/debian"; return; fi
    need_packages debootstrap
    local suite mirror
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    # shellcheck disable=SC2016 # apt expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $suite" 'Component: main' | sed -n 1p)
    [ -n "$mirror" ] || fail "apt knows no mirror of $suite: run apt-get update"
    $sudo debootstrap --variant=minbase --include=systemd "$suite" "$work/debian" "$mirror" | tail -1
}

# Sets `skipped` to the reason if this binary or this machine can't have the test of glibc 2.17.
prepare_old_glibc() {
    if [[ $(readelf --dynamic "$binary") == *libssl* ]]; then
        skipped="the binary is not that of a release: run packaging/release, and name its files with --release"
    elif ! command -v micromamba >/dev/null; then
        skipped="glibc 2.17 comes from conda-forge, and this machine has no micromamba"
    else
        micromamba create -y -q -p "$work/conda" -c conda-forge "sysroot_linux-$(uname -m | sed s/x86_//)=2.17" >/dev/null
    fi
}

isolated=(unshare --mount --net --pid --fork --kill-child --mount-proc)
passed=0 failed=()
for part in "${parts[@]}"; do
    echo "== $part"
    started=$SECONDS skipped='' runner=(${sudo:+"$sudo"} "${isolated[@]}")
    case $part in
        files | lint) runner=() ;;
        *) "${runner[@]}" true || skipped="this machine allows no namespaces" ;;
    esac
    [ -n "$skipped" ] || case $part in
        lint) need_packages lintian fish ;;
        install) prepare_debian ;;
        service) prepare_debian; need_packages systemd-container ;;
        portable) prepare_old_glibc ;;
    esac
    if [ -n "$skipped" ]; then
        skip "$part" "$skipped"
        skips=$((skips + 1))
    elif "${runner[@]}" env -i HOME="$HOME" PATH="$PATH:/usr/sbin:/sbin" LC_ALL=C.UTF-8 RELEASE="$release" WORK="$work" \
        MILLSTREAM_TEST_PATIENCE="${MILLSTREAM_TEST_PATIENCE:-}" \
        timeout --kill-after=20 $((wait_max * 3 / 2)) bash "$here/$part.sh"; then
        passed=$((passed + 1))
    else
        failed+=("$part")
    fi
    echo "-- $part: $((SECONDS - started)) s"
done
echo "packages: $passed passed, ${#failed[@]} failed, $skips skipped"
[ ${#failed[@]} = 0 ] || fail "failed: ${failed[*]}"
