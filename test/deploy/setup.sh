#!/bin/sh
# Puts prometheus and promtool into .prometheus/bin, unless they are on PATH. It unpacks Debian's
# package without installing it, so that no service starts. conda-forge's package lacks promtool.
set -e
cd "$(dirname "$0")"
PATH=$PWD/.prometheus/bin:$PATH
command -v prometheus >/dev/null && exit
mkdir -p .prometheus/bin
cd .prometheus
if command -v apt-get >/dev/null && apt-get download -qq prometheus; then
  apt-get download -qq promtool 2>/dev/null || true # a package of its own in newer releases
  for deb in *.deb; do dpkg -x "$deb" root; done
  mv root/usr/bin/prom* bin
  rm -r root ./*.deb
elif micromamba create -q -y -p "$PWD/conda" -c conda-forge prometheus >/dev/null; then
  ln -s ../conda/bin/prometheus bin
else
  echo "setup.sh: put prometheus and promtool on PATH" >&2
  exit 1
fi
