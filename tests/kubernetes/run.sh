#!/usr/bin/env bash
# Tests the Helm chart, the compose file and the alerts. No Kubernetes and no container engine is needed.
#
#   MILLSTREAM=target/debug/millstream tests/kubernetes/run.sh [--gate] [--part K/N] [NAME[:TEST] ...]
#
#   alerts     the rules pass promtool, and name metrics that a node has
#   chart      helm lint, and the objects that helm template makes
#   apiserver  helm installs and upgrades the chart on a real kube-apiserver (not with --gate)
#   compose    the compose file's service, as a process (not with --gate)
#   pods       the chart's pods, as processes
#
# The last three run in namespaces of their own, which needs root. TEST is a part of a test's name. Programs that
# are not in PATH are installed with apt-get, and with micromamba from conda-forge. --part runs each Nth script, from
# the Kth on.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=../clients/lib.sh
. "$here/../clients/lib.sh"
MILLSTREAM=$(realpath "$(find_millstream)")
export MILLSTREAM PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$here/../connectors
cache=${XDG_CACHE_HOME:-$HOME/.cache}/millstream-ci/kubernetes
mkdir -p "$cache"
PATH=$PATH:/usr/sbin:$cache/promtool/usr/bin
sudo=$([ "$(id -u)" = 0 ] || echo sudo)

# from_apt PROGRAM PACKAGE
from_apt() {
  command -v "$1" > /dev/null || { $sudo apt-get update -qq && $sudo apt-get install -y -qq --no-install-recommends "$2"; }
}

# from_conda PROGRAM PACKAGE
from_conda() {
  PATH=$PATH:$cache/$1/bin
  command -v "$1" > /dev/null && return
  command -v micromamba > /dev/null || { echo "$1 is missing: install it, or micromamba" >&2; exit 2; }
  micromamba create -y -q -p "$cache/$1" -c conda-forge "$2" > /dev/null
}

# The package is only unpacked, because its installation would start a server. Older releases of Debian have promtool
# in the package prometheus.
get_promtool() (
  command -v promtool > /dev/null && exit
  cd "$cache"
  $sudo apt-get update -qq
  apt-get download -qq promtool 2> /dev/null || apt-get download -qq prometheus
  dpkg -x ./*.deb promtool
  rm ./*.deb
)

part=()
names=(alerts chart apiserver compose pods)
if [ "${1:-}" = --gate ]; then
  part=(--gate) names=(alerts chart pods)
  skip "apiserver and compose" "--gate leaves them out"
  shift
fi
share=
if [ "${1:-}" = --part ]; then
  share=${2:?--part needs K/N}
  shift 2
fi
[ $# -eq 0 ] || names=("$@")
# shellcheck source=../support/part.sh
. "$here/../support/part.sh"
keep_part "$share" names

python=$cache/python/bin/python
"$python" -c 'import yaml' 2> /dev/null ||
  { python3 -m venv --clear "$cache/python" && "$python" -m pip install -q --disable-pip-version-check pyyaml==6.0.5; }

# A script's processes, addresses and mounts end with it, and it reaches no network but its own.
alone=(unshare --net --mount --pid --fork --kill-child --mount-proc)
failed=()
for name in "${names[@]}"; do
  echo "== $name"
  started=$SECONDS
  IFS=: read -r script test <<< "$name"
  case $script in
    alerts) get_promtool ;;
    chart) from_conda helm kubernetes-helm; get_promtool ;;
    apiserver) from_conda helm kubernetes-helm; from_conda etcd etcd; from_conda kubectl kubernetes-client
      from_conda kube-apiserver kubernetes-server ;;
    compose) from_conda docker-compose docker-compose ;;
    pods) from_conda helm kubernetes-helm; from_apt curl curl ;;
  esac
  prefix=()
  if [[ $script =~ ^(apiserver|compose|pods)$ ]]; then
    from_apt ip iproute2; from_apt nft nftables; from_apt bwrap bubblewrap
    if ! "${alone[@]}" sh -c 'ip link add probe type bridge && nft add table ip probe && bwrap --ro-bind / / true'; then
      skip "$name" "it needs the right to make namespaces"
      continue
    fi
    prefix=("${alone[@]}")
  fi
  timeout --kill-after=20 $((wait_max * 3)) "${prefix[@]}" "$python" "$here/$script.py" "${part[@]}" ${test:+"$test"} ||
    failed+=("$name")
  echo "-- $name: $((SECONDS - started)) s"
done
[ ${#failed[@]} -eq 0 ] || { echo "failed: ${failed[*]}"; exit 1; }
