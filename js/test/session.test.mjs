// The client against nodes in this process: what it sends when replies are lost, sessions
// move and nodes refuse. The nodes are WebSockets that a test answers by hand, and time
// passes only while the test waits.
import { readFileSync } from 'node:fs'
import { createHash } from 'node:crypto'
import { getEventListeners } from 'node:events'
import { afterEach, beforeEach, mock, test } from 'node:test'
import { runInNewContext } from 'node:vm'
import assert from 'node:assert/strict'
import { BatonError, decode, encode, listen, narrow, open, resume } from '../baton.js'
import * as kv from '../kv.js'

const vectors = JSON.parse(readFileSync(new URL('../../docs/protocol.json', import.meta.url)))
const text = b => new TextDecoder().decode(b)
const HELLO = 1, OPEN = 2, ATTACH = 3, REQUEST = 4, CANCEL = 5, PUSH_ACK = 6, CLOSE = 7, DETACH = 8, CONFIRM = 9
let all = [], sessions = [], streams, refuse, silent

let clock = 0
mock.timers.enable({ apis: ['setTimeout', 'setInterval'] })
performance.now = () => clock
// The real one answers on another thread, while any amount of this clock's time passes.
crypto.subtle.digest = async (_, data) => createHash('sha256').update(data).digest()

/** Lets time pass until a condition holds. */
async function until(holds) {
  while (!holds()) {
    clock += 5
    mock.timers.tick(5)
    await new Promise(setImmediate)
  }
}

/** Returns frames as they travel. */
function pack(...frames) {
  return new Uint8Array(Buffer.concat(frames.flatMap(f => {
    const body = encode(f), head = Buffer.alloc(4)
    head.writeUInt32BE(body.length)
    return [head, body]
  })))
}

/** A WebSocket whose other end is the test. */
class Stream {
  constructor(url, protocols) {
    Object.assign(this, { url, protocols, frames: [] })
    all.push(this)
    setImmediate(() => {
      if (refuse.has(new URL(url).host)) return this.onerror() // as Node.js 22 has it, without a close
      if (!silent.has(new URL(url).host)) this.onopen()
    })
  }
  send(b) {
    if (!this.begun) streams.push(this)
    this.begun = true
    const frame = decode(b.subarray(4)), kind = Number(Object.keys(frame)[0])
    if (kind === PUSH_ACK) return (this.ack = decode(frame[kind]))
    this.frames.push({ kind, ...decode(frame[kind]) })
  }
  close() {
    this.closed = true
    setImmediate(() => this.onclose())
  }
  /** Returns the client's next frame, which must be of this kind. */
  async recv(kind) {
    await until(() => this.frames.length)
    const f = this.frames.shift()
    assert.equal(f.kind, kind)
    return f
  }
  reply(...frames) { this.onmessage({ data: pack(...frames).buffer }) }
}
globalThis.WebSocket = Stream

beforeEach(() => {
  streams = []
  refuse = new Set()
  silent = new Set()
})

// Sessions that a test leaves open would connect again during the next one.
afterEach(() => {
  for (const s of sessions.splice(0)) s.detach({ signal: AbortSignal.abort() })
  for (const s of all.splice(0)) s.onclose()
})

/** Returns the next stream that the client opens. */
async function accept() {
  await until(() => streams.length)
  return streams.shift()
}

const node = n => ({ 1: 'id-' + n, 2: n, 3: n + '.test', 4: 7400 })
const attached = (n, epoch, more) => ({ 2: { 1: 's', 2: epoch, 4: node(n), 6: 1, 15: node(n === 'a' ? 'b' : 'a'), ...more } })
const answer = (seq, epoch, payload, more) => ({ 4: { 1: seq, 3: epoch, 6: payload, 7: true, ...more } })
const nodes = ['http://a.test:7400', 'http://b.test:7400']

async function opened(options) {
  const opening = open(nodes, options), a = await accept()
  const first = await a.recv(OPEN)
  a.reply(attached('a', 5))
  const s = await opening
  sessions.push(s)
  return { s, a, first }
}

test('a lost reply is asked for again, under the same number', async () => {
  const { s, a, first } = await opened({ id: 's', ttl: 60 })
  assert.deepEqual([text(first[3]), first[4].length, first[5].length, first[6].length, first[7]], ['s', 32, 16, 16, 6e7])
  assert.equal(a.protocols, 'baton.1')
  const call = s.call('vote', 'ada'), asked = await a.recv(REQUEST)
  assert.deepEqual([asked[1], asked[2], asked[4], text(asked[7]), text(asked[8])], [1, 1, 1, 'vote', 'ada'])
  a.onclose()
  const b = await accept(), attach = await b.recv(ATTACH)
  assert.equal(new URL(b.url).host, 'b.test:7400')
  assert.deepEqual([attach[5], attach[4], attach[9], attach[8]], [first[4], first[6], 5, undefined])
  b.reply(attached('b', 6))
  const again = await b.recv(REQUEST)
  assert.deepEqual([again[1], again[2], text(again[8])], [1, 2, 'ada'])
  b.reply(answer(1, 6, '7'), answer(1, 6, '8'))
  assert.equal(`${await call} votes`, '7 votes')
  s.call('next').catch(() => {}) // the test ends before it is answered
  assert.deepEqual((({ 1: seq, 3: prev, 4: ack }) => [seq, prev, ack])(await b.recv(REQUEST)), [2, 1, 2])
})

test('a signal that outlives its calls does not keep them', async () => {
  const { signal } = new AbortController(), listeners = () => getEventListeners(signal, 'abort').length
  const { s, a } = await opened({ signal })
  const before = listeners()
  const call = s.call('m', 'one', { signal }), refused = s.query('m', 'two', { signal })
  a.reply(answer(1, 5, 'yes'), answer(2, 5, '', { 4: 83 }))
  await call
  await assert.rejects(refused, BatonError)
  assert.equal(listeners(), before)
  const left = s.detach()
  a.onclose()
  await left
  assert.equal(listeners(), 0)
})

test('nothing is opened after the caller has given up', async () => {
  await assert.rejects(open(nodes, { signal: AbortSignal.abort() }), { name: 'AbortError' })
  assert.equal(all.length, 0)
  for (const [why, want] of [[undefined, { name: 'AbortError' }], [new RangeError('mine'), { message: 'mine' }], [new DOMException('', 'TimeoutError'), { code: 'deadline_exceeded' }]]) {
    const stop = new AbortController(), opening = open(nodes, { signal: stop.signal })
    await accept()
    stop.abort(why)
    await assert.rejects(opening, want)
    assert.ok(all.at(-1).closed)
  }
})

test('after a crash the client waits at the successor, which becomes the owner', async () => {
  const { s, a } = await opened()
  a.onclose()
  const b = await accept()
  assert.deepEqual([new URL(b.url).host, (await b.recv(ATTACH))[15]], ['b.test:7400', 1])
  b.reply({ 33: { 1: node('a'), 2: 5 } })
  const lost = clock
  await until(() => clock > lost + 1000)
  assert.equal(streams.length, 0)
  b.reply(attached('b', 6))
  await until(() => s.state.is === 'live')
  assert.equal(s.state.node, 'b')
})

test('an owner that only this client has lost is reached through its successor', async () => {
  const { s, a } = await opened()
  refuse.add('a.test:7400')
  a.onclose()
  const b = await accept()
  await b.recv(ATTACH)
  b.reply({ 33: { 1: node('a'), 2: 5 } })
  const relayed = await accept(), attach = await relayed.recv(ATTACH)
  assert.deepEqual([new URL(relayed.url).host, attach[11], text(attach[12]), attach[15]], ['b.test:7400', 1, 'id-a', undefined])
  relayed.reply(attached('a', 5))
  await until(() => s.state.is === 'live')
})

test('a node that crashed a moment ago is asked when another one names it as the new owner', async () => {
  const opening = open([...nodes, 'http://c.test:7400']), a = await accept()
  await a.recv(OPEN)
  a.reply(attached('a', 5))
  sessions.push(await opening)
  a.onclose()
  const b = await accept()
  await b.recv(ATTACH)
  b.reply(attached('b', 6))
  b.onclose()
  const c = await accept()
  assert.equal(new URL(c.url).host, 'c.test:7400')
  await c.recv(ATTACH)
  c.reply({ 33: { 1: node('b'), 2: 6 } }, { 33: { 1: node('a'), 2: 7 } })
  const again = await accept(), attach = await again.recv(ATTACH)
  assert.deepEqual([new URL(again.url).host, attach[11]], ['a.test:7400', undefined])
})

test('frames travel in any number of messages', async () => {
  const opening = open(nodes), a = await accept()
  await a.recv(OPEN)
  for (const m of vectors.stream.messages) a.onmessage({ data: new Uint8Array(Buffer.from(m, 'hex')).buffer })
  const s = await opening, pushes = s[Symbol.asyncIterator]()
  sessions.push(s)
  const next = async () => `${(await pushes.next()).value}`
  assert.deepEqual([await next(), await next()], ['ada has 1', 'ada has 2'])
  assert.ok(a.ack)
})

test('a large reply may take its time', async () => {
  const { s, a } = await opened({ timeout: Infinity }), query = s.query('everything')
  await a.recv(REQUEST)
  const body = encode(answer(1, 5, 'x'.repeat(1000))), frame = Buffer.concat([Buffer.alloc(4), body])
  frame.writeUInt32BE(body.length)
  for (let at = 0; at < frame.length; at += 20) {
    a.onmessage({ data: new Uint8Array(frame.subarray(at, at + 20)).buffer })
    const next = clock + 500
    await until(() => clock >= next)
  }
  assert.equal(`${await query}`.length, 1000)
  assert.deepEqual([streams.length, a.closed], [0, undefined])
})

// Over a slow network the question whether the node lives would have no answer in time.
test('large calls may take their time', async () => {
  const { s, a } = await opened({ timeout: Infinity }), calls = [1, 2, 3].map(() => s.call('upload', 'x'.repeat(300000)))
  for (const [i, call] of calls.entries()) {
    for (let beats = 0; beats < 2; beats++) {
      const next = clock + 4000
      await until(() => clock >= next)
      a.reply({ 30: {} })
    }
    a.reply(answer(i + 1, 5, 'done'))
    assert.equal(`${await call}`, 'done')
  }
  assert.deepEqual([streams.length, a.closed], [0, undefined])
})

test('a node that falls silent after large calls is left as soon', async () => {
  const { s, a } = await opened({ timeout: Infinity })
  for (let i = 1; i <= 10; i++) {
    const call = s.call('upload', 'x'.repeat(300000))
    await a.recv(REQUEST)
    a.reply(answer(i, 5, 'done'))
    await call
  }
  const call = s.call('vote'), begun = clock
  await a.recv(REQUEST)
  await (await accept()).recv(HELLO)
  assert.ok(clock - begun < 2000)
  a.reply(answer(11, 5, 'done'))
  await call
})

test('a call keeps its payload when the caller uses the memory again', async () => {
  const { s, a } = await opened(), payload = Buffer.from('ada'), call = s.call('vote', payload)
  payload.fill('x')
  a.onclose()
  const b = await accept()
  await b.recv(ATTACH)
  b.reply(attached('b', 6))
  assert.equal(text((await b.recv(REQUEST))[8]), 'ada')
  b.reply(answer(1, 6, 'done'))
  await call
})

test('a call that is refused for a while is sent again', async () => {
  for (const name of vectors.again.filter(n => n !== 'change_under_way')) { // of the admin API
    const { s, a } = await opened(), call = s.call('vote')
    await a.recv(REQUEST)
    a.reply({ 4: { 1: 1, 3: 5, 4: vectors.codes[name] } })
    await until(() => a.frames.length || streams.length)
    let b = a
    if (streams.length) {
      b = await accept()
      await b.recv(ATTACH)
      b.reply(attached('b', 6))
    }
    assert.equal((await b.recv(REQUEST))[1], 1, name)
    b.reply(answer(1, 6, 'done'))
    assert.equal(`${await call}`, 'done')
  }
})

test('a session ends with these codes', async () => {
  for (const name of vectors.ended) {
    const { s, a } = await opened()
    a.reply({ 11: { 1: vectors.codes[name] } })
    await until(() => s.state.is === 'ended')
    assert.equal(s.state.error.code, name)
  }
})

test('a page that wakes up returns to its node without delay', async () => {
  for (const first of ['a timer runs', 'the loss is noticed']) {
    const { s, a } = await opened()
    clock += 60000
    if (first === 'a timer runs') mock.timers.tick(500)
    a.onclose()
    const woke = clock, b = await accept()
    await b.recv(ATTACH)
    b.reply({ 33: { 1: node('a'), 2: 5 } }) // node b is the successor
    const again = await accept()
    assert.equal(new URL(again.url).host, 'a.test:7400')
    assert.ok(clock - woke < 100)
    again.reply(attached('a', 5))
    await until(() => s.state.is === 'live')
    s.detach()
  }
})

test('a move takes the calls along', async () => {
  const { s, a } = await opened()
  const states = []
  s.onstate = st => states.push([st.is, st.node, st.planned])
  a.reply({ 6: { 1: 77, 2: node('b'), 3: new Uint8Array([1, 2]), 4: 5 } })
  const b = await accept(), warm = await b.recv(ATTACH)
  assert.deepEqual([warm[5], [...warm[6]], warm[7]], [undefined, [1, 2], 77])
  b.reply({ 7: { 1: 77 } })
  const first = s.call('m', '1')
  await a.recv(REQUEST)
  a.reply({ 8: { 1: 77 } }) // frozen
  assert.equal((await b.recv(REQUEST))[1], 1)
  const second = s.call('m', '2')
  assert.equal((await b.recv(REQUEST))[1], 2)
  a.onclose() // the former owner is often silent before the next one speaks
  b.reply(attached('b', 6, { 8: true }))
  assert.equal((await b.recv(CONFIRM))[1], 6)
  b.reply(answer(1, 6, 'one'), answer(2, 6, 'two'))
  assert.deepEqual([String(await first), String(await second)], ['one', 'two'])
  assert.deepEqual(states, [['live', 'b', true]])
  assert.deepEqual(b.frames, []) // nothing was sent twice
})

test('a move that is called off gives the calls back', async () => {
  const { s, a } = await opened()
  a.reply({ 6: { 1: 77, 2: node('b'), 3: new Uint8Array([1]), 4: 5 } })
  const b = await accept()
  await b.recv(ATTACH)
  a.reply({ 8: { 1: 77 } })
  const call = s.call('m')
  await b.recv(REQUEST)
  b.reply({ 10: { 1: 77 } })
  a.reply({ 9: { 1: 77 } })
  assert.equal((await a.recv(REQUEST))[1], 1)
  a.reply(answer(1, 5, 'x'))
  assert.equal(String(await call), 'x')
})

test('refusals: final ones reject, others are repeated', async () => {
  const { s, a } = await opened()
  const failing = s.call('m')
  await a.recv(REQUEST)
  a.reply(answer(1, 5, null, { 4: 82, 5: 'no such candidate' }))
  await assert.rejects(failing, e => e instanceof BatonError && e.code === 'handler_error' && e.message.includes('no such candidate'))
  const poor = s.call('m')
  await a.recv(REQUEST)
  a.reply(answer(2, 5, null, { 4: 84, 5: 'insufficient_funds: 3 are left' }))
  await assert.rejects(poor, { code: 'application_error', appCode: 'insufficient_funds' })
  const busy = s.call('m')
  await a.recv(REQUEST)
  a.reply({ 4: { 1: 3, 3: 5, 4: 164 } }) // overloaded, and the number is not used up
  assert.equal((await a.recv(REQUEST))[2], 2)
  a.reply(answer(3, 5, 'ok'))
  assert.equal(String(await busy), 'ok')
})

test('a call that is given up is settled before the next one', async () => {
  const { s, a } = await opened(), stop = new AbortController()
  const call = s.call('m', '', { signal: stop.signal })
  await a.recv(REQUEST)
  stop.abort()
  await assert.rejects(call, { name: 'AbortError' })
  assert.equal((await a.recv(CANCEL))[1], 1)
  const next = s.call('m')
  assert.equal((await a.recv(REQUEST))[3], 1)
  a.reply(answer(1, 5, null, { 4: 43 }), answer(2, 5, 'ok'))
  assert.equal(String(await next), 'ok')
})

test('pushes come in order and once, and a gap is reported', async () => {
  const { s, a } = await opened()
  const push = (seq, payload) => ({ 5: { 1: seq, 2: 5, 3: payload } })
  a.reply(push(1, 'one'), push(1, 'one'), push(2, 'two'), push(5, 'five'), push(4, 'four'))
  const got = []
  for await (const p of s) if (got.push([String(p), p.missed]) === 3) break
  assert.deepEqual(got, [['one', 0], ['two', 0], ['five', 2]])
  a.reply({ 30: {} }) // a heartbeat
  assert.equal(a.ack[1], 5)
})

test('a node that falls silent is left, one that is slow is not', async () => {
  const { s, a } = await opened()
  const slow = s.call('m')
  await a.recv(REQUEST)
  const hello = await accept()
  await hello.recv(HELLO)
  assert.equal(hello.url, a.url)
  hello.reply({ 1: { 1: 1, 4: node('c') } })
  a.reply(answer(1, 5, 'at last'))
  assert.equal(String(await slow), 'at last')
  const call = s.call('m')
  await a.recv(REQUEST)
  await (await accept()).recv(HELLO) // which is not answered
  const b = await accept()
  await b.recv(ATTACH)
  assert.equal(s.state.is, 'away')
  b.reply(attached('b', 6))
  assert.equal((await b.recv(REQUEST))[1], 2)
  b.reply(answer(2, 6, 'x'))
  assert.equal(String(await call), 'x')
})

test('a connection that the network has cut is replaced when a heartbeat is missing, though its node lives', async () => {
  const { s, a } = await opened(), call = s.call('m'), begun = clock
  await a.recv(REQUEST)
  let next
  for (;;) {
    next = await accept()
    await until(() => next.frames.length)
    if (next.frames[0].kind !== HELLO) break
    next.reply({ 1: { 1: 1, 4: node('a') } })
  }
  await next.recv(ATTACH)
  assert.equal(next.url, a.url)
  assert.ok(clock - begun < 6000)
  next.reply(attached('a', 5))
  await next.recv(REQUEST)
  next.reply(answer(1, 5, 'x'))
  assert.equal(`${await call}`, 'x')
})

// Firefox connects one WebSocket at a time to an address: an abandoned one would hold up the next.
test('a connection that a silent node never completes is given up', async () => {
  silent.add('a.test:7400')
  const opening = open(nodes), b = await accept()
  assert.equal(new URL(b.url).host, 'b.test:7400')
  assert.ok(all.find(x => new URL(x.url).host === 'a.test:7400').closed)
  await b.recv(OPEN)
  b.reply(attached('b', 5))
  sessions.push(await opening)
})

test('where UDP is blocked a WebSocket takes over', async () => {
  let tried = 0
  globalThis.fetch = async () => ({ json: async () => ['aGFzaA=='] })
  globalThis.WebTransport = class {
    constructor(url, o) {
      assert.equal(url, 'https://a.test:7400/baton')
      assert.equal(o.serverCertificateHashes.length, 1)
      tried++
    }
    ready = new Promise(() => {})
    closed = new Promise(() => {})
  }
  try {
    const { s, a } = await opened()
    const call = s.call('m')
    await a.recv(REQUEST)
    a.reply(answer(1, 5, 'x'))
    assert.equal(String(await call), 'x')
    a.onclose()
    await (await accept()).recv(ATTACH) // at once, without another try of WebTransport
    assert.equal(tried, 1)
  } finally { delete globalThis.WebTransport }
})

test('a connection by WebTransport ends with its stream', async () => {
  let connections = 0
  globalThis.fetch = async () => ({ json: async () => [] })
  globalThis.WebTransport = class {
    ready = Promise.resolve(connections++)
    closed = new Promise(() => {})
    close() { connections-- }
    createBidirectionalStream() {
      let node
      return {
        readable: new ReadableStream({ start(c) { node = c } }),
        writable: new WritableStream({
          write(b) {
            const kind = Object.keys(decode(b.subarray(4)))[0]
            if (kind == OPEN) node.enqueue(pack(attached('a', 5)))
            if (kind == DETACH) node.enqueue(pack({ 11: {} }))
          }
        })
      }
    }
  }
  try {
    const s = await open(nodes, { transport: 'webtransport' })
    assert.equal(connections, 1)
    await s.detach()
    assert.equal(connections, 0)
  } finally { delete globalThis.WebTransport }
})

/** Opens a session in a page, to which a test can send events. */
async function openedInPage() {
  const page = new EventTarget()
  globalThis.addEventListener = page.addEventListener.bind(page)
  const o = await opened()
  delete globalThis.addEventListener
  return { page, ...o }
}

test('a page that is online again connects again, because its network may be another one', async () => {
  const { s, a, page } = await openedInPage(), call = s.call('m')
  await a.recv(REQUEST)
  page.dispatchEvent(new Event('online'))
  const again = await accept()
  assert.equal(again.url, a.url)
  assert.ok(a.closed)
  again.reply(attached('a', 5), answer(1, 5, 'x'))
  assert.equal(`${await call}`, 'x')
})

test('without a node in reach the client asks less and less often, and at once when the page is online again', async () => {
  const { s, a, page } = await openedInPage()
  for (const n of 'ab') refuse.add(n + '.test:7400')
  a.onclose()
  const tries = async seconds => {
    const before = all.length
    for (let i = 0; i < 5 * seconds; i++) {
      clock += 200
      mock.timers.tick(200)
      for (let n = 0; n < 2; n++) await new Promise(setImmediate)
    }
    return all.length - before
  }
  assert.ok(await tries(10) > 5)
  await tries(190)
  assert.ok(await tries(60) < 30)
  refuse.clear()
  const before = all.length
  page.dispatchEvent(new Event('online'))
  await new Promise(setImmediate)
  assert.equal(all.length, before + 1)
  ;(await accept()).reply(attached('b', 6))
  await until(() => s.state.is === 'live')
})

test('an error in onstate is reported, and the client goes on', async t => {
  const { s, a } = await opened(), errors = []
  t.mock.method(globalThis, 'queueMicrotask', f => Promise.resolve().then(f).catch(e => errors.push(e.name)))
  s.onstate = state => state.node.toUpperCase()
  a.onclose()
  ;(await accept()).reply(attached('b', 6))
  await until(() => s.state.is === 'live')
  assert.deepEqual(errors, ['TypeError'])
})

test('Vue leaves a session as it is', async () => {
  const { s } = await opened()
  // It makes proxies of plain objects, and a proxy has no private fields.
  assert.notEqual(Object.prototype.toString.call(s), '[object Object]')
})

test('an idle page notices that heartbeats are missing', async () => {
  const { s, a } = await opened(), begun = clock
  for (let i = 0; i < 5; i++) {
    const at = clock
    await until(() => clock >= at + 4000)
    a.reply({ 30: {} })
  }
  assert.equal(s.state.is, 'live')
  const last = clock
  await until(() => s.state.is === 'away')
  assert.ok(last - begun >= 20000 && clock - last <= 10000)
})

test('a ticket takes the session up again, and a refusal ends it', async () => {
  const { s, a, first } = await opened()
  const left = s.detach()
  await a.recv(DETACH)
  a.reply({ 11: {} })
  await left
  assert.equal(s.state.is, 'ended')
  await assert.rejects(s.call('m'), { code: 'not_attached' })
  const resuming = resume(nodes, s.ticket), b = await accept(), attach = await b.recv(ATTACH)
  assert.deepEqual([attach[5], attach[8]], [first[4], 1])
  assert.notDeepEqual(attach[4], first[6]) // another client instance
  b.reply({ 11: { 1: 4, 2: 'it has expired' } })
  await assert.rejects(resuming, { code: 'session_expired' })
})

test('an owner that is out of reach is reached through the node that names it', async () => {
  refuse.add('b.test:7400')
  const resuming = resume('http://a.test:7400', btoa(JSON.stringify({ id: 's', secret: btoa('x'.repeat(32)), nodes: [] })))
  const a = await accept()
  await a.recv(ATTACH)
  a.reply({ 3: { 1: node('b'), 2: 5 } })
  const relayed = await accept(), attach = await relayed.recv(ATTACH)
  assert.deepEqual([new URL(relayed.url).host, attach[11], text(attach[12])], ['a.test:7400', 1, 'id-b'])
  relayed.reply(attached('b', 5))
  const s = await resuming
  sessions.push(s)
  assert.equal(s.state.node, 'b')

  relayed.reply({ 6: { 1: 77, 2: node('c'), 3: new Uint8Array([1]), 4: 5 } })
  const b = await accept(), warm = await b.recv(ATTACH)
  assert.deepEqual([new URL(b.url).host, warm[7], warm[11], text(warm[12])], ['a.test:7400', 77, 1, 'id-c'])
  b.reply(attached('c', 6, { 8: true }))
  await b.recv(CONFIRM)
  b.onclose()
  const again = await accept() // at the address that is in reach
  assert.equal(new URL(again.url).host, 'a.test:7400')
  await again.recv(ATTACH)
  again.reply({ 3: { 1: node('b'), 2: 7 } })
  assert.equal(text((await (await accept()).recv(ATTACH))[12]), 'id-b')
})

// Browsers would wait for addresses of a private network, or ask their users about it.
test('behind a proxy that ends TLS, nodes with private addresses are reached through the proxy', async () => {
  const inner = n => ({ 1: 'id-' + n, 2: 'n' + n, 3: '10.0.0.' + n, 4: 7400 }), begun = clock
  const owned = (n, epoch, more) => attached('a', epoch, { 4: inner(n), 15: inner(3), ...more })
  const opening = open('https://app.test'), a = await accept()
  await a.recv(OPEN)
  a.reply({ 3: { 1: inner(1), 2: 5 } })
  const relayed = await accept(), attach = await relayed.recv(ATTACH)
  assert.deepEqual([attach[11], text(attach[12])], [1, 'id-1'])
  relayed.reply(owned(1, 5))
  const s = await opening
  sessions.push(s)

  relayed.reply({ 6: { 1: 77, 2: inner(2), 3: new Uint8Array([1]), 4: 5 } })
  const b = await accept(), warm = await b.recv(ATTACH)
  assert.deepEqual([warm[7], warm[11], text(warm[12])], [77, 1, 'id-2'])
  b.reply(owned(2, 6, { 8: true }))
  await b.recv(CONFIRM)
  for (let epoch = 7; epoch < 10; epoch++) {
    all.at(-1).reply({ 11: { 1: 162 } }) // the owner is lost, and any node leads to the next one
    const next = await accept(), again = await next.recv(ATTACH)
    assert.deepEqual([again[11], again[12], again[15]], [1, undefined, undefined])
    next.reply(owned(3, epoch))
    await until(() => s.state.is === 'live')
  }
  assert.deepEqual(new Set(all.map(x => new URL(x.url).host)), new Set(['app.test']))
  assert.deepEqual(JSON.parse(atob(s.ticket)).nodes, ['https://app.test'])
  assert.ok(clock - begun < 1000)
})

test('addresses of nodes that lead nowhere are tried once, and not when the session moves or its node stops', async () => {
  for (const n of 'bcd') silent.add(n + '.test:7400')
  const opening = open('http://lb.test'), a = await accept(), begun = clock
  await a.recv(OPEN)
  a.reply({ 3: { 1: node('b'), 2: 5 } })
  const b = await accept()
  assert.equal(text((await b.recv(ATTACH))[12]), 'id-b')
  assert.ok(clock - begun < 1100)
  b.reply(attached('b', 5))
  const s = await opening, later = clock
  sessions.push(s)
  b.reply({ 6: { 1: 77, 2: node('c'), 3: new Uint8Array([1]), 4: 5 } })
  const c = await accept()
  assert.equal(text((await c.recv(ATTACH))[12]), 'id-c')
  c.reply(attached('c', 6, { 8: true, 15: node('d') }))
  await c.recv(CONFIRM)
  c.reply({ 11: { 1: 163 } }) // the node behind the load balancer stops
  const d = await accept()
  assert.equal((await d.recv(ATTACH))[11], 1)
  d.reply(attached('d', 7))
  await until(() => s.state.node === 'd')
  assert.ok(clock - later < 100)
})

test('a load balancer that happens to lead to the owner is kept to as well', async () => {
  silent.add('a.test:7400')
  const opening = open('http://lb.test'), a = await accept()
  a.reply(attached('a', 5, { 15: node('a') }))
  const s = await opening, later = clock + 1100
  sessions.push(s)
  // No node was reached at its own address yet. The next page would take such addresses for given ones.
  assert.deepEqual(JSON.parse(atob(s.ticket)).nodes, ['http://lb.test'])
  await until(() => clock > later)
  a.reply({ 11: { 1: 162 } })
  const b = await accept()
  assert.equal((await b.recv(ATTACH))[11], 1)
  assert.ok(clock - later < 100)
  b.reply(attached('b', 6))
  await until(() => s.state.is === 'live')
})

test('a slow network has more time with each attempt', async () => {
  const opening = open('http://a.test:7400', { signal: new AbortController().signal })
  for (let tries = 0, open = true; open; tries++) {
    assert.ok(tries < 5)
    const a = await accept(), begun = clock
    await until(() => a.closed || clock - begun > 4000)
    open = a.closed
    if (!open) a.reply(attached('a', 5))
  }
  sessions.push(await opening)
})

test('a session cannot live for ever', async () => {
  const opening = open(nodes, { ttl: Infinity }), a = await accept()
  assert.equal((await a.recv(OPEN))[7], 1e15) // microseconds, which all nodes refuse
  a.reply({ 11: { 1: 60, 2: 'a ttl is between 1s and 2160h' } })
  await assert.rejects(opening, { code: 'bad_request' })
})

test('what is no address of a node is refused at once', async () => {
  for (const wrong of ['node-1:7400', 'node-1', ['ws://node-1:7400']]) await assert.rejects(open(wrong), { code: 'bad_request' })
  await assert.rejects(resume(nodes, 'no ticket'))
})

test('a session ends with its cluster, and not for one wrong node', async () => {
  const cluster = new Uint8Array([7, 7]), { s, a } = await opened()
  a.reply(attached('a', 5, { 10: cluster }))
  a.onclose()
  const asked = new Set()
  const hunt = async (foreign, rounds) => {
    for (let i = 0; i < rounds && s.state.is !== 'ended'; i++) {
      await until(() => streams.length || s.state.is === 'ended')
      const r = streams.shift()
      if (!r) return
      assert.deepEqual([...(await r.recv(ATTACH))[2]], [...cluster])
      asked.add(new URL(r.url).host)
      r.reply({ 11: { 1: foreign(new URL(r.url).host) ? 145 : 160, 2: 'no' } })
    }
  }
  await hunt(host => host === 'a.test:7400', 40)
  assert.equal(asked.size, 2)
  assert.equal(s.state.is, 'away')
  await hunt(() => true, 40)
  assert.equal(s.state.is, 'ended')
  assert.equal(s.state.error.code, 'wrong_cluster')
})

test('a session ends at one node of a cluster that was restored from its own', async () => {
  const id = (line, own) => new Uint8Array(16).fill(line, 0, 8).fill(own, 8), { s, a } = await opened()
  a.reply(attached('a', 5, { 10: id(1, 1) }))
  a.onclose()
  for (const [other, is] of [[id(2, 1), 'away'], [id(1, 2), 'ended']]) {
    for (let i = 0; i < 40 && s.state.is !== 'ended'; i++) {
      await until(() => streams.length || s.state.is === 'ended')
      const r = streams.shift()
      if (!r) break
      await r.recv(ATTACH)
      if (new URL(r.url).host === 'a.test:7400') r.reply({ 11: { 1: 145, 2: 'restored', 5: other } })
      else r.onclose()
    }
    assert.equal(s.state.is, is)
  }
  assert.match(s.state.error.message, /restored/)
})

test('a client that only listens learns what it missed when it is attached again', async () => {
  const { s, a } = await opened()
  a.reply({ 5: { 1: 1, 2: 5 } })
  a.onclose()
  const b = await accept()
  b.reply(attached('b', 6, { 6: 4, 21: 4 }))
  await until(() => s.state.is === 'live' && s.state.node === 'b')
  assert.equal(s.state.missed, 2)
})

test('credentials go with each attachment, and a refusal of a first one is final', async () => {
  const { s, a, first } = await opened({ credentials: 'jwt' })
  assert.equal(text(first[60]), 'jwt')
  a.onclose()
  const back = await accept()
  assert.equal(text((await back.recv(ATTACH))[60]), 'jwt')
  back.reply(attached('b', 6))

  const resuming = resume(nodes, s.ticket, { credentials: 'expired' }), b = await accept()
  assert.equal(text((await b.recv(ATTACH))[60]), 'expired')
  b.reply({ 11: { 1: 149, 2: 'log in again' } })
  await assert.rejects(resuming, { code: 'not_authorised', message: 'not_authorised: log in again' })
})

test('refused credentials are fetched again, once, and no call is lost', async () => {
  let fetched = 0
  const { s, a } = await opened({ credentials: async () => 'jwt ' + ++fetched }), call = s.call('m')
  const refuse = async want => {
    const back = await accept()
    assert.equal(text((await back.recv(ATTACH))[60]), want)
    back.reply({ 11: { 1: 113 } })
  }
  a.reply({ 11: { 1: 113 } })
  await refuse('jwt 1')
  const b = await accept()
  assert.equal(text((await b.recv(ATTACH))[60]), 'jwt 2')
  b.reply(attached('a', 5), answer(1, 5, 'done'))
  assert.equal(`${await call}`, 'done')
  b.reply({ 11: { 1: 113 } })
  await refuse('jwt 2')
  await refuse('jwt 3')
  await until(() => s.state.is === 'ended')
  assert.equal(s.state.error.code, 'token_expired')
})

test('a client that may not close stays attached, and a revoked one ends', async () => {
  const opening = open(nodes), a = await accept()
  a.reply(attached('a', 5, { 23: 2 }))
  const s = await opening
  await assert.rejects(s.close(), { code: 'permission_denied' })
  assert.deepEqual([s.permission, s.state.is], ['call', 'live'])
  a.reply({ 11: { 1: 342 } })
  assert.equal(s.state.error.code, 'revoked')
})

test('narrowed secrets and generated ids are those of the protocol', async () => {
  const { secrets } = vectors, ticket = name => btoa(JSON.stringify({ id: 's', secret: Buffer.from(secrets[name], 'hex').toString('base64') }))
  for (const [from, to, want] of [['close', 'call', 'call'], ['close', 'listen', 'listen'], ['call', 'listen', 'listen'], ['listen', 'close', 'listen']]) {
    assert.equal(await narrow(ticket(from), to), ticket(want))
  }
  await assert.rejects(narrow(ticket('close'), 'read'), TypeError)
  const { first } = await opened()
  assert.equal(text(first[3]), createHash('sha256').update('baton id').update(first[5]).digest('hex').slice(0, 32))
})

test('a call without a valid method fails and is not sent', async () => {
  const { s, a } = await opened()
  for (const method of ['', 'x'.repeat(257), 'é'.repeat(129)]) {
    await assert.rejects(s.call(method), { code: 'bad_request' })
  }
  s.call('é'.repeat(128)).catch(() => {}) // the test ends before it is answered
  assert.equal((await a.recv(REQUEST))[1], 1)
})

test('a listener gets pushes, follows the session, and only queries', async () => {
  const { s } = await opened(), listening = listen(nodes, s.ticket, { credentials: 'jwt' }), a = await accept(), first = await a.recv(ATTACH)
  assert.deepEqual([first[130], text(first[60])], [1, 'jwt'])
  a.reply(attached('a', 5, { 22: 'signed' }), { 5: { 1: 1, 2: 5, 3: 'one' } })
  const l = await listening, pushes = l[Symbol.asyncIterator]()
  sessions.push(l)
  assert.equal(`${(await pushes.next()).value}`, 'one')
  await assert.rejects(l.call('vote'), { code: 'not_read_only' })
  a.onclose()
  const b = await accept(), attach = await b.recv(ATTACH)
  assert.deepEqual([attach[130], attach[10], text(attach[60]), text(attach[62])], [1, 1, 'jwt', 'signed'])
  b.reply(attached('b', 6, { 6: 4, 21: 4 }), { 5: { 1: 4, 2: 6, 3: 'four' } })
  const four = (await pushes.next()).value
  assert.deepEqual([`${four}`, four.missed], ['four', 2])
  const total = l.query('total'), asked = await b.recv(REQUEST)
  b.reply(answer(asked[1], 6, '7'))
  assert.equal(`${await total}`, '7')
})

test('buffers and their views are sent as bytes', async () => {
  const { s, a } = await opened(), { buffer } = Uint8Array.of(1, 2, 3, 4)
  for (const [payload, want] of [
    [buffer, [1, 2, 3, 4]], [new DataView(buffer, 1, 2), [2, 3]], [new Uint16Array(buffer, 2), [3, 4]],
    [runInNewContext('Uint8Array.of(5).buffer'), [5]], [new SharedArrayBuffer(1), [0]], ['é', [0xc3, 0xa9]]
  ]) {
    s.call('m', payload).catch(() => {})
    assert.deepEqual([...(await a.recv(REQUEST))[8]], want)
    assert.deepEqual([...kv.pack(payload)], [want.length, ...want])
  }
})

test('values that are not bytes are refused', async () => {
  const { s, a } = await opened()
  for (const value of [{ a: 1 }, [1, 2], 7, true, new Blob(['abc']), Promise.resolve('x')]) {
    await assert.rejects(s.call('m', value), TypeError)
    await assert.rejects(s.query('m', value), TypeError)
    await assert.rejects(s.call(value), TypeError)
    await assert.rejects(kv.put(s, 'k', value), TypeError)
    await assert.rejects(kv.get(s, value), TypeError)
    await assert.rejects(open(nodes, { credentials: value }), TypeError)
    await assert.rejects(open(nodes, { id: value }), TypeError)
  }
  await assert.rejects(kv.put(s, 'k', undefined), TypeError)
  for (const value of ['60', -1, NaN]) {
    await assert.rejects(open(nodes, { ttl: value }), TypeError)
    await assert.rejects(s.call('m', '', { timeout: value }), TypeError)
  }
  assert.deepEqual(a.frames, [])
})

for (const [name, kind] of [['detach', DETACH], ['close', CLOSE]]) {
  test(`${name} waits for earlier calls, also through a crash`, async () => {
    const { s, a } = await opened(), calls = Array.from({ length: 40 }, () => s.call('m')), left = s[name]()
    await assert.rejects(s.call('late'), { code: 'not_attached' })
    a.onclose()
    const b = await accept()
    await b.recv(ATTACH)
    b.reply(attached('b', 6))
    for (let seq = 1; seq <= calls.length; seq++) {
      assert.equal((await b.recv(REQUEST))[1], seq)
      b.reply(answer(seq, 6, 'done'))
    }
    await b.recv(kind)
    b.reply({ 11: { 2: 'bye' } })
    await Promise.all([...calls, left])
  })
}

/** Lets time pass until a promise is settled, and returns the code of its error, or 'ok'. */
async function outcome(promise) {
  let result
  promise.then(() => { result = 'ok' }, e => { result = e.code })
  const limit = clock + 60000
  await until(() => result || clock > limit)
  return result
}

test('calls, detach and close give up while no node can be reached', async () => {
  const closing = await opened(), detaching = await opened({ timeout: 500 })
  refuse = new Set(['a.test:7400', 'b.test:7400'])
  closing.a.onclose()
  detaching.a.onclose()
  assert.equal(await outcome(closing.s.call('m')), 'deadline_exceeded')
  assert.equal(await outcome(closing.s.query('m', '', { timeout: 50 })), 'deadline_exceeded')
  assert.equal(await outcome(closing.s.close()), 'deadline_exceeded')
  assert.equal(closing.s.state.is, 'ended')
  const call = detaching.s.call('m', '', { timeout: Infinity }).catch(e => e.code)
  assert.equal(await outcome(detaching.s.detach()), 'ok')
  assert.equal(await call, 'deadline_exceeded')
})

test('a write that has timed out is cancelled', async () => {
  const { s, a } = await opened(), call = s.call('m', '', { timeout: 50 })
  await a.recv(REQUEST)
  assert.equal(await outcome(call), 'deadline_exceeded')
  assert.equal((await a.recv(CANCEL))[1], 1)
})

test('close reports that the session was not closed', async () => {
  const { s, a } = await opened(), closed = s.close()
  await a.recv(CLOSE)
  a.reply({ 11: { 1: 7 } })
  await assert.rejects(closed, { code: 'displaced' })
})

test('a generated id is replaced by the id that a node offers, and a given id is not', async () => {
  for (const id of [undefined, 'mine']) {
    const nonce = new Uint8Array(16).fill(7), named = []
    const opening = open(nodes, { id, credentials: id => { named.push(id); return 'c' } }), a = await accept()
    const first = await a.recv(OPEN)
    a.reply({ 11: { 1: 162, 2: 'cell c1 is unavailable', 520: 's', 521: nonce } })
    const b = await accept(), second = await b.recv(OPEN)
    assert.deepEqual([text(second[3]), [...second[5]], named.at(-1)], [id ?? 's', [...(id ? first[5] : nonce)], id ?? 's'])
    b.reply(attached('b', 5, { 1: id ?? 's' }))
    sessions.push(await opening)
    assert.equal(sessions.at(-1).id, id ?? 's')
  }
})
