#!/bin/sh
# Installs a Kubernetes of one machine in TOOLS/kubernetes, unless it is there: its programs from
# conda-forge, and its container runtime from Debian's packages, which are only unpacked.
set -eu
dir=${TOOLS:?}/kubernetes
[ -x "$dir/bin/catatonit" ] && exit
micromamba create -q -y -p "$dir" -c conda-forge kubernetes-server kubernetes-client kubernetes-helm etcd coredns docker-compose >/dev/null
mkdir -p "$dir/debian"
cd "$dir/debian"
apt-get update -qq
apt-get download -qq containerd runc containernetworking-plugins catatonit
for package in *.deb; do dpkg-deb -x "$package" .; done
ln -sf "$PWD"/usr/bin/containerd* "$PWD"/usr/bin/ctr "$PWD"/usr/sbin/runc "$PWD"/usr/lib/cni/bridge "$PWD"/usr/lib/cni/host-local \
  "$PWD"/usr/lib/cni/loopback "$PWD"/usr/bin/catatonit "$dir/bin"
