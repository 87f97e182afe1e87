#!/bin/sh
# Restarts a broker that runs. It starts none: the first start decides if a broker is secured, and which cluster it joins.
set -e
# dpkg passes an action and the earlier version. rpm passes the number of installed versions.
case $1 in configure | [0-9]*) ;; *) exit 0 ;; esac

[ -e /var/lib/millstream ] || install -d -o millstream -g millstream -m 700 /var/lib/millstream
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || true
    # Debian's wrapper follows policy-rc.d.
    "$(command -v deb-systemd-invoke || echo systemctl)" try-restart millstream.service || true
fi
if [ "$1" = 1 ] || [ "$1:${2:-}" = configure: ]; then
    echo "Millstream is installed. Read /etc/millstream/server.properties, then run: systemctl enable --now millstream"
fi
