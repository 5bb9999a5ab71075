// The work of runGoClient in work_linux_test.go, with the client of pages.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { connect } from '../../sdk/typescript/dist/client.js'

const tokenCount = 40,
  roundCount = 10,
  largeBytes = 80_000

// A second WebSocket is a reconnect only if the client uses it.
const used = new Set()
globalThis.WebSocket = class extends createRequire(new URL('../../sdk/typescript/', import.meta.url))('ws') {
  send(message) {
    if (!used.has(this) && used.add(this).size > 1) console.log('reconnected')
    super.send(message)
  }
}

const session = await connect({ nodes: process.env.LINES_NODES.split(','), timeoutMs: 150_000 }).create()
await session.join()
let isOffline = false
session.watch(({ is }) => {
  if (isOffline !== (is === 'away')) console.log('offline', (isOffline = !isOffline))
})

function awaitFault() {
  console.log('halfway')
  return once(process.stdin, 'data')
}

/** Returns a function that checks the next value of `values`. */
function expecting(values) {
  const iterator = values[Symbol.asyncIterator]()
  return async want => assert.equal((await iterator.next()).value, want)
}

const expectToken = expecting(session.stream('tokens', tokenCount))
for (let n = 1; n <= tokenCount; n++) {
  await expectToken(n)
  if (n === tokenCount / 2) await awaitFault()
}

const echoes = session.stream('echo', 0),
  expectEcho = expecting(echoes),
  expectFollowed = expecting(session.follow('last', 0))
await expectFollowed('')
for (let n = 1; n <= roundCount; n++) {
  if (n === roundCount / 2) await awaitFault()
  const text = 'x'.repeat(n === roundCount ? largeBytes : 1)
  assert.equal(await session.call('add', text), n + text)
  await expectFollowed(n + text)
  await echoes.send(text)
  await expectEcho(n + text)
}
process.exit()
