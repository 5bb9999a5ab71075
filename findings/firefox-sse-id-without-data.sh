#!/bin/bash
# A session store begins each stream of server-sent events with the current position, as a block that has an "id:"
# and no "data:". If the connection breaks before the first event, does the browser resume from that position?
#
# Expected: yes. The HTML standard (section 9.2.6, "dispatch the event") sets the last event id before it checks
# for empty data.
# Seen with Firefox 153 ESR: it connects again without Last-Event-ID, so the server cannot send the events
# of the meantime. With any "data:" in the block, also under an event name that the page ignores, it sends the id.
#
# Needs node on PATH, and Debian's firefox-esr 153, which it unpacks into a temporary directory unless it is installed.
# Fails if the behaviour differs.
set -e
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
firefox=$(command -v firefox-esr) || { apt-get download -qq firefox-esr && dpkg -x firefox-esr_*.deb . && firefox=$dir/usr/lib/firefox-esr/firefox-esr; }
"$firefox" --version | grep ' 153\.' || { echo "skipped: this is not Firefox 153"; exit; }
cat >server.mjs <<'J'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'

const blocks = { '/without-data': 'id: 7\n\n', '/with-data': 'id: 7\nevent: position\ndata: {}\n\n' }
const opened = new Set(), resumed = {}
const server = createServer((req, res) => {
  if (!(req.url in blocks)) {
    return res.writeHead(200, { 'content-type': 'text/html' }).end(`<script>window.streams = ${JSON.stringify(Object.keys(blocks))}.map(url => new EventSource(url))</script>`)
  }
  if (!opened.has(req.url)) {
    opened.add(req.url)
    return res.writeHead(200, { 'content-type': 'text/event-stream' }).end('retry: 100\n' + blocks[req.url])
  }
  resumed[req.url] = req.headers['last-event-id'] ?? 'none'
  res.writeHead(204).end()
  if (Object.keys(resumed).length === 2) server.emit('done')
}).listen(0, '127.0.0.1')
await once(server, 'listening')
const browser = spawn(process.argv[2], ['--headless', '--profile', 'profile', `http://127.0.0.1:${server.address().port}/`], { stdio: 'ignore' })
await once(server, 'done', { signal: AbortSignal.timeout(90_000) }).finally(() => browser.kill())
await once(browser, 'exit')
console.log('Last-Event-ID at the second connection:', resumed)
process.exit(resumed['/without-data'] === 'none' && resumed['/with-data'] === '7' ? 0 : 1)
J
mkdir profile
HOME=$dir node server.mjs "$firefox"
