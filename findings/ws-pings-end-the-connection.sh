#!/bin/bash
# ws 8.23.4, the WebSocket client of Baton's apps: a server wants to know for each of its requests when the client's thread
# is free again, and sends a ping after each. Does the client answer when many of them arrive together?
#
# One expects a pong for each, or at least for the last (RFC 6455, section 5.5.3).
# Seen: 50 pings get 50 pongs. With 100 the client ends the connection with the code 1006, without an event "error", and
# although the server reads all the time. Its option maxPendingAutoPongs is 60, and a pong counts as pending until a
# later turn of the event loop. So keep one ping in flight, as Baton's nodes do.
#
# Needs npm. Fails if the connection survives, or the client reports an error.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-fund --no-audit ws@8.23.4
cat >pings.mjs <<'J'
import { once } from 'node:events'
import { WebSocket, WebSocketServer } from 'ws'

const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
await once(server, 'listening')
for (const count of [50, 100]) {
  const client = new WebSocket(`ws://127.0.0.1:${server.address().port}`)
  const [[socket]] = await Promise.all([once(server, 'connection'), once(client, 'open')])
  const outcome = new Promise(resolve => {
    let pongs = 0
    socket.on('pong', () => ++pongs === count && resolve('all are answered'))
    socket.on('error', () => {})
    client.on('error', error => resolve(`error ${error.message}`))
    client.on('close', code => resolve(`closed with ${code}`))
  })
  for (let i = 0; i < count; i++) socket.ping()
  console.log(`${count} pings: ${await outcome}`)
}
process.exit()
J
node pings.mjs | tee results
grep -qx '50 pings: all are answered' results && grep -qx '100 pings: closed with 1006' results && exit
echo "CHANGED: the connection survives, or the client reports an error"
exit 1
