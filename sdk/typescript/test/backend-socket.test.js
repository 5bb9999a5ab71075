// A back end's socket, and its way back to HTTP. express.test.js uses it on real nodes.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { backEnd, Keys } from '../dist/backend.js'
import { pathOf, timeoutMs } from './dev-cluster.js'
import { encodeResponse, SocketNode, trailer } from './socket-node.js'
import { bin } from './start-dev.js'

const run = promisify(execFile)
const keysAt = node => new Keys(backEnd({ nodes: node.url, token: 'token' }).session('s'))
const errorBody = (code, retryable) => JSON.stringify({ code, message: '', retryable })

async function awaitWay(keys, way) {
  for (const deadline = Date.now() + timeoutMs; (await keys.get('k')) !== way;) assert.ok(Date.now() < deadline)
}

async function connected(t) {
  const node = await SocketNode.start(t)
  const keys = keysAt(node)
  await awaitWay(keys, 'socket')
  node.requests = []
  return { node, keys }
}

function tempDir(t) {
  const dir = mkdtempSync(join(tmpdir(), 'baton-socket-'))
  t.after(() => rmSync(dir, { recursive: true }))
  return dir
}

/** Runs a program that has `keys`, and returns its output when it has exited by itself. */
async function runProgram(node, code, { env, dist = pathOf('../dist') } = {}) {
  const program = `const { backEnd, Keys } = await import(${JSON.stringify(join(dist, 'backend.js'))})
    const keys = new Keys(backEnd({ nodes: '${node.url}', token: 'token' }).session('s'))
    ${code}`
  const options = { env: { ...process.env, ...env }, timeout: 20_000 } // an idle socket would end by itself later
  return (await run(process.execPath, ['--input-type=module', '-e', program], options)).stdout.trim()
}

const useSocket = "while ((await keys.get('k')) !== 'socket'); console.log('socket')"
const printWays =
  "const ways = new Set(); for (let i = 0; i < 200; i++) ways.add(await keys.get('k')); console.log(...ways)"

test('requests with a signal or a trace use the socket, and large ones do not', async t => {
  const { node, keys } = await connected(t)
  await keys.put('k', 1, { idempotencyKey: 'key', traceparent: '00-1-2-01', signal: new AbortController().signal })
  assert.deepEqual(node.requests, [{ way: 'socket', key: 'key', traceparent: '00-1-2-01' }])
  await Promise.all([70_000, ...Array(9).fill(60_000)].map(length => keys.put('k', 'x'.repeat(length))))
  assert.equal(node.requests.filter(({ way }) => way === 'http').length, 1)

  const controller = new AbortController()
  node.onRecord = () => controller.abort(new Error('cancelled'))
  await assert.rejects(keys.get('k', { signal: controller.signal }), /cancelled/)
})

const good = id => encodeResponse(id, 200, '', '"socket"')
const faults = {
  'a silent socket': () => {},
  'a closed socket': peer => peer.close(),
  'a message with another end': (peer, id) => peer.send(Buffer.concat([good(id), Buffer.alloc(trailer.length)])),
  'a message with a broken second record': (peer, id) =>
    peer.send(Buffer.concat([good(id), good(id + 1).subarray(0, -1), trailer])),
  'the status 421': (peer, id) => peer.send(Buffer.concat([encodeResponse(id, 421, '', ''), trailer])),
  'a temporary error': (peer, id) =>
    peer.send(Buffer.concat([encodeResponse(id, 503, '', errorBody('no_leader', true)), trailer])),
}
for (const [name, fault] of Object.entries(faults)) {
  test(`after ${name} a write goes on over HTTP under the same key, and the socket returns`, async t => {
    const { node, keys } = await connected(t)
    const { onRecord } = node
    node.onRecord = fault
    assert.equal(await keys.incr('k'), 'http')
    const [first, second] = node.requests
    assert.deepEqual([first.way, second.way, second.key], ['socket', 'http', first.key])
    node.onRecord = onRecord
    const later = performance.now() + 5000
    t.mock.method(performance, 'now', () => later)
    await awaitWay(keys, 'socket')
    assert.equal(node.upgrades, name === 'the status 421' ? 1 : 2)
  })
}

test('a final error on the socket is not retried', async t => {
  const { node, keys } = await connected(t)
  node.onRecord = (peer, id) => node.respond(peer, id, 403, '', errorBody('permission_denied', false))
  await assert.rejects(keys.put('k', 1), { code: 'permission_denied', status: 403 })
  assert.equal(node.requests.length, 1)
})

test('a socket that was idle for too long is not used, although no timer has run', async t => {
  const { keys } = await connected(t)
  const later = performance.now() + 26_000
  t.mock.method(performance, 'now', () => later)
  assert.equal(await keys.get('k'), 'http')
})

test('after a refused upgrade HTTP serves, and the next dial waits', async t => {
  const node = await SocketNode.start(t)
  node.refusesUpgrades = true
  let now = performance.now()
  t.mock.method(performance, 'now', () => now)
  const keys = keysAt(node)
  while (node.upgrades === 0) await keys.get('k')
  for (let i = 0; i < 50; i++) assert.equal(await keys.get('k'), 'http')
  assert.equal(node.upgrades, 1)
  node.refusesUpgrades = false
  now += 5000
  await awaitWay(keys, 'socket')
})

test('behind a balancer it dials until it reaches the leader', async t => {
  const node = await SocketNode.start(t)
  node.nextNode = () => `n${node.upgrades}`
  node.onRecord = (peer, id) =>
    node.respond(peer, id, 200, peer.node === 'n4' ? '' : 'Baton-Leader:n4', `"${peer.node}"`)
  await awaitWay(keysAt(node), 'n4')
  assert.equal(node.upgrades, 4)
})

test('an open socket keeps no process from exiting', async t => {
  assert.equal(await runProgram(await SocketNode.start(t), useSocket), 'socket')
})

test('the socket works with TLS', async t => {
  const pki = join(tempDir(t), 'pki')
  await run(bin, ['pki', 'init', pki])
  await run(bin, ['pki', 'issue', pki, '--name', 'n1', '--host', '127.0.0.1'])
  const node = await SocketNode.start(t, { cert: join(pki, 'n1.crt'), key: join(pki, 'n1.key') })
  assert.equal(await runProgram(node, useSocket, { env: { NODE_EXTRA_CA_CERTS: join(pki, 'ca.crt') } }), 'socket')
})

test('HTTP serves without the package ws, and where fetch has a proxy', async t => {
  const node = await SocketNode.start(t)
  const dist = tempDir(t)
  cpSync(pathOf('../dist'), dist, { recursive: true })
  writeFileSync(join(dist, 'package.json'), '{"type": "module"}')
  assert.equal(await runProgram(node, printWays, { dist }), 'http')

  const setProxy = `new Headers() // loads fetch
    const name = Symbol.for('undici.globalDispatcher.2')
    globalThis[name] = new (class ProxyAgent extends globalThis[name].constructor {})()`
  assert.equal(await runProgram(node, `${setProxy}\n${printWays}`), 'http')
  assert.equal(node.upgrades, 0)
})

test('an operation on logins fails at once if the cluster has no room', async t => {
  const node = await SocketNode.start(t)
  const logins = backEnd({ nodes: node.url, token: 'token' }).logins('shop')
  for (const code of ['budget_exceeded', 'quota_exceeded', 'too_many_keys']) {
    node.requests = []
    node.onHTTP = res => res.writeHead(429).end(errorBody(code, true))
    await assert.rejects(logins.save({ newCookie: 'cookie', user: '', value: new Uint8Array(1) }), { code })
    assert.equal(node.requests.length, 1)
  }
})

test('only an error from a cell with a leader is a sign of life', async t => {
  const node = await SocketNode.start(t)
  for (const [headers, code] of [
    [{ 'retry-after': '1', 'baton-leader': 'n1' }, 'overloaded'],
    [{ 'retry-after': '1' }, 'unavailable'],
  ]) {
    const logins = backEnd({ nodes: node.url, token: 'token', timeoutMs: 900 }).logins('shop')
    node.onHTTP = res => res.writeHead(503, headers).end(errorBody('overloaded', true))
    await Promise.allSettled([logins.load('a'), logins.load('b')])
    node.onHTTP = res => res.writeHead(503).end(errorBody('overloaded', false))
    await assert.rejects(logins.load('c'), { code })
  }
})
