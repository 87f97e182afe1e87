#!/bin/sh
# Creates the user of the service. It stays when the package is removed, because it owns the data.
set -e
getent group millstream >/dev/null || groupadd --system millstream
getent passwd millstream >/dev/null ||
    useradd --system --gid millstream --home-dir /var/lib/millstream --no-create-home \
        --shell "$(command -v nologin || echo /bin/false)" --comment "Millstream broker" millstream
