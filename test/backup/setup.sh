#!/bin/sh
# Installs SeaweedFS, MinIO and Prometheus from conda-forge, unless all are on PATH.
set -e
cd "$(dirname "$0")"
PATH=$PWD/.tools/bin:$PATH
if command -v weed >/dev/null && command -v minio >/dev/null && command -v prometheus >/dev/null; then
  exit
fi
if ! command -v micromamba >/dev/null; then
  echo "setup.sh: put weed (SeaweedFS), minio and prometheus on PATH, or install micromamba" >&2
  exit 1
fi
micromamba create -q -y -p "$PWD/.tools" -c conda-forge seaweedfs minio-server prometheus >/dev/null
