#!/bin/sh
# Stops the node when the package is removed, but not when it is upgraded. dpkg then passes
# "remove", and rpm 0. The data directory is kept.
case $1 in
remove | 0) if [ -d /run/systemd/system ]; then systemctl disable --now baton.service; fi ;;
esac
