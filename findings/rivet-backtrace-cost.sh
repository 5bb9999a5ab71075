#!/bin/bash
# Rivet 3.0.0, one engine and one app: what does a successful call of an action cost the engine, with and without
# RUST_BACKTRACE=1 in its environment? Many developers export that variable.
#
# The guess before the first run: the same, because no call fails.
# Seen: 660 µs without the variable, and 7,180 µs with it. Three engines with a bucket showed the same.
# Nothing in the engine's log shows it. So set RUST_BACKTRACE=0 before you measure Rivet, as `make bench-peers` does.
#
# Needs Linux and micromamba, which installs Node.js. Fails unless the variable at least doubles the cost. PORT=… moves the ports.
set -e
command -v micromamba >/dev/null || { echo "skipped: micromamba is not on PATH"; exit; }
port=${PORT:-27900} dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -y -q -p "$dir/env" -c conda-forge nodejs=24
export PATH=$dir/env/bin:$PATH
npm install --silent --no-fund --no-audit --ignore-scripts --prefer-offline rivetkit@3.0.0
npm ls --no-unicode | grep -e '-- '

cat >app.mjs <<'J'
import { actor, setup } from 'rivetkit'
setup({ use: { echo: actor({ actions: { one: () => 1 } }) }, noWelcome: true }).start()
J
cat >calls.mjs <<'J'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
const [node, pid] = process.argv.slice(2), count = 1000
const url = `${node}/gateway/echo/action/one?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-token=test&rvt-key=1`
const call = async () => (await (await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"args":[]}' })).json()).output === 1
const engineMicroseconds = () => readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1].split(' ').slice(11, 13).reduce((sum, ticks) => sum + ticks * 10_000, 0)
while (!await call().catch(() => false)) await sleep(200)
const before = engineMicroseconds()
for (let i = 0; i < count; i++) if (!await call()) throw new Error('a call has failed')
console.log(Math.round((engineMicroseconds() - before) / count))
J

for backtrace in 0 1; do
  first=$((port + 10 * backtrace)) data=$dir/data$backtrace
  node=http://127.0.0.1:$first
  mkdir -p "$data/log"
  cat >"$data/config.json" <<J
{
  "auth": {"admin_token": "test"},
  "telemetry": {"enabled": false},
  "guard": {"host": "127.0.0.1", "port": $first},
  "api_peer": {"host": "127.0.0.1", "port": $((first + 1)), "advertise_address": "127.0.0.1:$((first + 1))"},
  "metrics": {"host": "127.0.0.1", "port": $((first + 2))},
  "storage": {"log_directory": "$data/log", "auto_provision_partitions": 1, "balancing": {"enabled": false}},
  "object_storage": {"primary": {"file_system": {"path": "$data/objects"}}}
}
J
  RUST_BACKTRACE=$backtrace node_modules/@rivetkit/engine-cli-linux-*/rivet-engine --config "$data/config.json" >"$data/engine.log" 2>&1 &
  engine=$!
  curl -sf -o /dev/null --retry 60 --retry-delay 1 --retry-all-errors -X PUT -H 'Authorization: Bearer test' \
    -H 'Content-Type: application/json' -d '{}' "$node/pools/default?namespace=default"
  RIVET_ENDPOINT=$node RIVET_TOKEN=test NODE_ENV=production node app.mjs >"$data/app.log" 2>&1 &
  cost[backtrace]=$(timeout 100 node calls.mjs "$node" $engine)
  echo "RUST_BACKTRACE=$backtrace: ${cost[backtrace]} µs of the engine's processor time for a call"
  kill -9 $engine $!
  wait 2>/dev/null || true
done
[ "${cost[1]}" -ge $((2 * cost[0])) ] || { echo "CHANGED: the variable costs little"; exit 1; }
