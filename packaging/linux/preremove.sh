#!/bin/sh
# Stops the broker when the package is removed, but not when it is upgraded.
set -e
# dpkg passes an action. rpm passes the number of versions that remain.
case $1 in remove | 0) ;; *) exit 0 ;; esac

if [ -d /run/systemd/system ]; then
    systemctl stop millstream.service || true
fi
if command -v systemctl >/dev/null; then
    systemctl --quiet --no-reload disable millstream.service || true
fi
