#!/usr/bin/env bash
# Packages the Python SDK, lints it, checks its types, and runs its unit tests and those of the templates. It builds no
# plugin: tests/languages does that. The tools are installed into the user's cache directory.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

tools=(hatchling==1.33.0 mypy==2.5.0 pytest==9.2.0 requests==2.34.2 ruff==0.17.9)
mapfile -t -O ${#tools[@]} tools < <(grep -oE '(wasmtime|tzdata|pip)==[0-9.]+' sdk/python/millstream_build/tools.py)
venv=${XDG_CACHE_HOME:-$HOME/.cache}/millstream-ci/python-sdk-$({ python3 -V; echo "${tools[@]}"; } | cksum | cut -d ' ' -f 1)
if [ ! -f "$venv/installed" ]; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile "${tools[@]}"
  touch "$venv/installed"
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The tools are compiled when they first run.
unset PYTHONDONTWRITEBYTECODE
export PATH=$venv/bin:$PATH MYPY_CACHE_DIR=$venv/mypy

# With names of their own, the templates fit into one run of each tool.
mkdir "$work/tests"
for role in transform count source sink; do
  cp "sdk/templates/python/$role/plugin.py" "$work/tests/${role}_plugin.py"
  sed "s/^from plugin /from ${role}_plugin /" "sdk/templates/python/$role/test_plugin.py" > "$work/tests/test_${role}_plugin.py"
done

ruff check --quiet --no-cache sdk/python sdk/templates/python
ruff format --quiet --no-cache --check sdk/python sdk/templates/python
(cd sdk/python && mypy millstream millstream_build "$work"/tests/*.py)
echo "ok   the SDK and the templates pass the linter and the type checker"

# The wheel is made from the source package, as pip would make it.
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
(cd sdk/python && hatchling build --target sdist --directory "$work")
tar -xzf "$work/millstream_sdk-$version.tar.gz" -C "$work"
(cd "$work/millstream_sdk-$version" && hatchling build --target wheel --directory "$work")
python3 -m zipfile --extract "$work"/*.whl "$work/wheel"
cmp LICENSE "$work"/wheel/*.dist-info/licenses/LICENSE
diff -r sdk/wit "$work/wheel/millstream_build/wit"
test -f "$work/wheel/millstream/py.typed"
echo "ok   the packages have their license, their types and the contract"

sources=$(cat sdk/python/native/{abi.h,speedups.c} | sha256sum | cut -d ' ' -f 1)
if ! grep -qa "$sources" <(base64 -d "$work/wheel/millstream_build/speedups.wasm.base64"); then
  echo "the fast paths are stale: run sdk/python/native/build.sh" >&2
  exit 1
fi
cc -shared -fPIC -Wall -Werror -DSOURCES='""' sdk/python/native/speedups.c -o "$work/wheel/_millstream.so"

cp sdk/python/tests/*.py "$work/tests"
(cd "$work/tests" && PYTHONPATH=$work/wheel pytest --quiet -p _millstream)
echo "ok   the wheel passes the unit tests"
