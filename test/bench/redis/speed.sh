#!/bin/bash
# Compares three nodes with Redis on this machine: operations a second from 64 connections, with
# values of 300 bytes, and the memory of one server with a million of them. Redis is a master and
# two replicas with appendfsync always, and each SET waits until it is on two disks. The two take
# turns, and a ratio is the median of those of all rounds: the speed of a shared machine changes
# within seconds. Needs redis-server from 7.2 on PATH, and make build. Takes about five minutes.
set -e
cd "$(dirname "$0")"
baton=$PWD/../../../bin/baton dir=$(mktemp -d) rounds=${ROUNDS:-11} port=${PORT:-7600}
trap 'kill $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$dir"' EXIT
redis-server --version | grep -qE 'v=(7\.[2-9]|[89]|[1-9][0-9])' ||
  { echo "speed.sh: put a redis-server from 7.2 on PATH, for example conda-forge's" >&2; exit 1; }
go build -o "$dir/speed" .

# load OP N PORT…
load() { local ports=("${@:3}"); "$dir/speed" "$1" "$2" "${ports[@]/#/127.0.0.1:}"; }

# compare NAME 'OP PORT…' 'OP PORT…' prints a row for Redis, which comes first, and Baton.
compare() {
  local redis=($2) ours=($3)
  for _ in $(seq "$rounds"); do
    a=$(load "${redis[0]}" 2 "${redis[@]:1}")
    b=$(load "${ours[0]}" 2 "${ours[@]:1}")
    echo "$((100 * b / a)) $a $b"
  done >"$dir/rounds"
  sort -n "$dir/rounds" | awk -v name="$1" '{ r[NR] = $1 / 100; a[NR] = $2; b[NR] = $3 }
    END { m = int((NR + 1) / 2); printf "%-22s %8d %8d %6.2f   %.2f to %.2f\n", name, a[m], b[m], r[m], r[1], r[NR] }'
}

memory() { awk '/VmRSS/ { print int($2 / 1000) }' "/proc/$1/status"; }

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
    --mgmt-addr 127.0.0.1:$((port + 20 + i)) --redis 127.0.0.1:$((port + 30 + i)) --join $mgmt --bootstrap-expect 3 >"$dir/log$i" 2>&1 &
  pids[i]=$!
done
"$baton" status --addr $mgmt --pki "$dir/pki" --wait-healthy 1m >/dev/null
n=$("$baton" status --addr $mgmt --pki "$dir/pki" --json | sed 's/.*"leader":"n\([0-9]\)".*/\1/')
leader=$((port + 30 + n)) other=$((port + 31 + n % 3))

load fill 100000 $redis >/dev/null
load fill 100000 $leader >/dev/null
printf '%-22s %8s %8s %6s   %s\n' '' Redis Baton ratio 'all rounds'
compare 'GET/s, leader' "get $redis" "get $leader"
compare 'GET/s, another node' "get $redis" "get $other"
compare 'SET/s, leader' "durable $redis" "set $leader"
compare 'SET/s, all nodes' "durable $redis" "set $((port + 31)) $((port + 32)) $((port + 33))"

load fill 1000000 $redis >/dev/null
load fill 1000000 $leader >/dev/null
sleep 20 # snapshots end, and memory goes back to the system
most=$(for pid in "${pids[@]}"; do memory "$pid"; done | sort -n | tail -1)
awk -v a="$(memory $master)" -v b="$most" 'BEGIN { printf "%-22s %8d %8d %6.2f\n", "MB, a million keys", a, b, b / a }'
