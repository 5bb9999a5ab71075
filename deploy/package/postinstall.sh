#!/bin/sh
# Creates the node's user. It neither starts nor restarts the node: nodes are upgraded one at a time.
set -e
getent passwd baton >/dev/null || useradd --system --user-group --home-dir /var/lib/baton --shell /usr/sbin/nologin baton
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
