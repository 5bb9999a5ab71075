#!/bin/sh
# Puts nginx, HAProxy, Caddy and Traefik, or those that are named, below .proxies, unless they are on PATH. It unpacks Debian's
# packages without installing them, so that no service starts. Debian has no Traefik, which comes from conda-forge.
set -e
mkdir -p "$(dirname "$0")/.proxies"
cd "$(dirname "$0")/.proxies"
PATH=$PWD/usr/bin:$PWD/usr/sbin:$PWD/conda/bin:$PATH:/usr/sbin
for p in ${*:-nginx haproxy caddy traefik}; do
  command -v $p >/dev/null && continue
  if [ $p = traefik ]; then
    micromamba create -q -y -p "$PWD/conda" -c conda-forge traefik >/dev/null ||
      { echo "setup-proxies.sh: put traefik on PATH" >&2; exit 1; }
    continue
  fi
  # The packages that are missing here, of those that the proxy needs.
  apt-get download -qq $(apt-get install -s --no-install-recommends $p | sed -n 's/^Inst \([^ ]*\).*/\1/p')
  for deb in *.deb; do dpkg -x "$deb" .; done
  rm ./*.deb
done
