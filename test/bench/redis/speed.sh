#!/bin/bash
# Compares three nodes with Redis on this machine: operations a second from 64 connections, with
# values of 300 bytes, and the memory of one server with a million of them. Redis is a master and
# two replicas with appendfsync always, and each SET waits until it is on two disks. The two take
# turns, and a ratio is the median of those of all rounds: the speed of a shared machine changes
# within seconds. Needs redis-server from 7.2 on PATH, and make build. Takes about five minutes.
# Its arguments go to the Go program: -help lists them. BATON is the absolute path of another program
# for the nodes. Node N serves profiles at the port PORT + 40 + N.
set -e
cd "$(dirname "$0")"
baton=${BATON:-$PWD/../../../bin/baton} dir=$(mktemp -d) port=${PORT:-7600}
trap 'kill $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$dir"' EXIT
redis-server --version | grep -qE 'v=(7\.[2-9]|[89]|[1-9][0-9])' ||
  { echo "speed.sh: put a redis-server from 7.2 on PATH, for example conda-forge's" >&2; exit 1; }
go build -o "$dir/speed" .

redis=$((port + 1))
for i in 1 2 3; do
  mkdir "$dir/r$i"
  [ $i = 1 ] || replica="--replicaof 127.0.0.1 $redis"
  redis-server --port $((port + i)) --save '' --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 --dir "$dir/r$i" $replica >/dev/null &
  [ $i != 1 ] || master=$!
done

"$baton" pki init "$dir/pki" >/dev/null
mgmt=127.0.0.1:$((port + 21)),127.0.0.1:$((port + 22)),127.0.0.1:$((port + 23))
for i in 1 2 3; do
  "$baton" pki issue "$dir/pki" --name n$i --host 127.0.0.1 >/dev/null
  "$baton" start --name n$i --data "$dir/n$i" --pki "$dir/pki" --user-addr 127.0.0.1:$((port + 10 + i)) \
    --mgmt-addr 127.0.0.1:$((port + 20 + i)) --redis 127.0.0.1:$((port + 30 + i)) --http 127.0.0.1:$((port + 40 + i)) \
    --join $mgmt --bootstrap-expect 3 >"$dir/log$i" 2>&1 &
  pids[i]=$!
done
"$baton" status --addr $mgmt --pki "$dir/pki" --wait-healthy 1m >/dev/null
n=$("$baton" status --addr $mgmt --pki "$dir/pki" --json | sed 's/.*"leader":"n\([0-9]\)".*/\1/')
address() { echo "127.0.0.1:$((port + 31 + ($1 - 1) % 3))"; }

"$dir/speed" -turns "${ROUNDS:-11}" -redis 127.0.0.1:$redis -redis-pid $master \
  -nodes "$(address $n),$(address $((n + 1))),$(address $((n + 2)))" -node-pids "${pids[1]},${pids[2]},${pids[3]}" "$@"
