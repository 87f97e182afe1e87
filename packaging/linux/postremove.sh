#!/bin/sh
# Deletes nothing, not even at a purge: the records may be the only copy.
set -e
case $1 in remove | purge | 0) ;; *) exit 0 ;; esac

if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
fi
if [ -d /var/lib/millstream ]; then
    echo "Millstream's data stays in /var/lib/millstream."
fi
