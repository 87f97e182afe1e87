#!/usr/bin/env bash
# Installs the npm packages of package-lock.json, unless they are there.
set -euo pipefail
cd "$(dirname "$0")"
cmp -s package-lock.json node_modules/.installed && exit
npm ci --ignore-scripts --no-audit --no-fund
cp package-lock.json node_modules/.installed
