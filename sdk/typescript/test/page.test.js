// What the client of a page sends when replies are lost, sessions move and nodes refuse. e2e.js and test/web have real nodes.
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { getEventListeners } from 'node:events'
import { readFileSync } from 'node:fs'
import { afterEach, beforeEach, test } from 'node:test'
import { runInNewContext } from 'node:vm'
import { BatonChat } from 'baton-sdk/ai/react'
import { connect, narrow } from 'baton-sdk/client'
import {
  accept,
  ATTACH,
  CANCEL,
  clock,
  CONFIRM,
  DETACH,
  jump,
  net,
  OPEN,
  pass,
  REQUEST,
  settled,
  until,
} from './fake-nodes.js'

const { codes, again, ended, secrets } = JSON.parse(
  readFileSync(new URL('../../../docs/protocol.json', import.meta.url)),
)
const nodes = ['http://a:7400', 'http://b:7400'],
  life = '-2a-7'
const node = name => ({ 1: `id-${name}`, 2: name, 3: name, 4: 7400 })
const attached = (name, epoch, more) => ({ 2: { 2: epoch, 4: node(name), 22: 'pass', 24: 7, 30: `0${life}`, ...more } })
const reply = (seq, epoch, payload, more) => ({ 4: { 1: seq, 3: epoch, 6: payload, 7: true, ...more } })
const refusal = (seq, code, message) => ({ 4: { 1: seq, 3: 5, 4: codes[code], 5: message } })
const bye = (code, more) => ({ 11: { 1: codes[code], 2: code, ...more } })
const push = (seq, payload = String(seq)) => ({ 5: { 1: seq, 2: 5, 3: payload } })
const pivot = { 6: { 1: 77, 2: node('b'), 3: 'token' } },
  frozen = { 8: {} }
const ticketOf = (id, secret = Buffer.alloc(32)) => btoa(JSON.stringify({ id, secret: secret.toString('base64') }))
const pick = (frame, ...fields) =>
  fields.map(field => (frame[field] instanceof Uint8Array ? String(frame[field]) : frame[field]))
const ignore = promise => promise.catch(() => {})

beforeEach(() => net.reset())

// Attachments that a test leaves behind would connect again during the next test.
afterEach(async () => {
  net.reset()
  for (let quiet = 0; quiet < 3; quiet++) {
    await pass(2000)
    for (const channel of net.waiting.splice(0)) {
      channel.end(bye('revoked'))
      quiet = 0
    }
  }
  assert.deepEqual(net.open, [])
})

async function joined(options, client = connect({ nodes, ...options })) {
  const session = client.resume(ticketOf('s')),
    joining = session.join(),
    a = await accept(ATTACH)
  a.send(attached('a', 5))
  return { client, session, a, leave: await joining }
}

/** Starts to read pushes, and returns the events so far. */
async function following(session, options, frames = [attached('a', 5)]) {
  const events = [],
    done = (async () => {
      for await (const event of session.pushes(options)) events.push(event)
    })()
  ignore(done)
  const channel = await accept(ATTACH)
  channel.send(...frames)
  return { events, done, channel }
}

test('a lost reply is asked for again under the same number, and the next call acknowledges it', async () => {
  const { session, a } = await joined(),
    call = session.call('vote', 'ada')
  assert.deepEqual([a.first[5].length, a.first[4].length, a.first[136]], [32, 16, 1])
  assert.deepEqual(pick(await a.receive(REQUEST), 1, 2, 4, 7, 8), [1, 1, 1, 'vote', '"ada"'])
  a.socket.drop()
  const b = await accept(ATTACH)
  assert.notEqual(b.host, a.host)
  assert.deepEqual(
    [b.first[5], b.first[4], ...pick(b.first, 8, 9, 11, 16, 62, 136)],
    [a.first[5], a.first[4], undefined, 5, 1, 7, 'pass', 1],
  )
  b.send(attached('b', 6))
  assert.deepEqual(pick(await b.receive(REQUEST), 1, 2, 8), [1, 2, '"ada"'])
  b.send(reply(1, 5, '6'), reply(1, 6, '7'), reply(1, 6, '8'))
  assert.equal(await call, 7)
  ignore(session.call('next'))
  assert.deepEqual(pick(await b.receive(REQUEST), 1, 3, 4), [2, 1, 2])
})

const shed = seq => ({ 4: { ...refusal(seq, 'overloaded', 'wait')[4], 16: 100_000 } })

test('requests wait out an overload in order, and start again one at a time', async () => {
  const { session, a } = await joined(),
    all = [session.call('a'), session.query('b'), session.call('c')]
  for (const _ of all) await a.receive(REQUEST)
  a.send(shed(1), reply(2, 5, '"without the first call"'), shed(3))
  await pass(5)
  ignore(session.call('d'))
  for (const [seq, pauseMs] of [
    [4, 90],
    [5, 190],
  ]) {
    await pass(pauseMs)
    assert.deepEqual(a.frames, [])
    assert.deepEqual(pick(await a.receive(REQUEST), 1, 2, 3, 7), [seq, 1, undefined, 'a'])
    assert.deepEqual(a.frames, [])
    a.send(seq === 4 ? shed(seq) : reply(seq, 5, '1'))
  }
  assert.deepEqual(pick(await a.receive(REQUEST), 1, 7), [6, 'b'])
  assert.deepEqual(pick(await a.receive(REQUEST), 1, 3, 7), [7, 5, 'c'])
  assert.deepEqual(a.frames, [])
  a.send(reply(6, 5, '2'), reply(7, 5, '3'))
  assert.deepEqual(await Promise.all(all), [1, 2, 3])
})

test("a chat's message waits out an overload", async () => {
  const { session, a } = await joined()
  const chat = new BatonChat({ session: () => session }, 's')
  chat.follow()() // so that only the message makes requests
  const status = JSON.stringify({ entries: [], queue: [], removals: 0 })
  a.send(reply((await a.receive(REQUEST))[1], 5, status))
  await until(() => chat.isLoaded)
  const sent = chat.sendMessage({ text: 'q' })
  for (const respond of [shed, shed, seq => reply(seq, 5, '2')]) {
    const [seq, method] = pick(await a.receive(REQUEST), 1, 7)
    assert.deepEqual([method, chat.status, chat.messages.length], ['submit', 'submitted', 1])
    a.send(respond(seq))
  }
  a.send(reply((await a.receive(REQUEST))[1], 5, status))
  await settled(sent)
  assert.deepEqual([chat.status, a.frames], ['ready', []])
})

test('calls that time out in an overload need no cancel, and say that they have had no effect', async () => {
  const { session, a } = await joined()
  const expire = timeoutMs =>
    assert.rejects(session.call('m', null, { timeoutMs }), {
      code: 'overloaded',
      retryable: true,
      message: /no effect/,
    })
  const late = expire(900)
  await a.receive(REQUEST)
  await pass(400)
  a.send(shed(1))
  await pass(5)
  await settled(Promise.all([late, expire(50)]))
  assert.deepEqual(a.frames, [])
})

test('a shed call keeps its number while a later call names it', async () => {
  const { session, a } = await joined(),
    stop = new AbortController(),
    both = [ignore(session.call('a', null, { signal: stop.signal })), ignore(session.call('b'))]
  for (const _ of both) await a.receive(REQUEST)
  a.send(shed(1))
  assert.deepEqual(pick(await a.receive(REQUEST), 1, 7), [1, 'a'])
  a.send(shed(1))
  await pass(5)
  stop.abort()
  assert.equal((await a.receive(CANCEL))[1], 1)
})

test('the opening of a session and of a stream wait out an overload, until the page gives up', async () => {
  const stop = new AbortController()
  connect({ nodes }).resume(ticketOf('s')).stream('feed', null, { signal: stop.signal })
  const refused = await accept(ATTACH)
  refused.end(bye('overloaded'))
  const a = await accept(ATTACH)
  a.send(attached('a', 5))
  for (const seq of [1, 2]) {
    assert.deepEqual(pick(await a.receive(REQUEST), 1, 7), [seq, 'baton.stream.open/feed'])
    a.send(shed(seq))
  }
  await pass(5)
  stop.abort()
  await pass(1000)
  assert.deepEqual(a.frames, [])
})

test('a stream that the page has left before its opening is shed does not open later', async () => {
  const stop = new AbortController()
  connect({ nodes }).resume(ticketOf('s')).stream('feed', null, { signal: stop.signal })
  const a = await accept(ATTACH)
  a.send(attached('a', 5))
  await a.receive(REQUEST)
  stop.abort()
  a.send(shed(1))
  await pass(5)
  await pass(1000)
  assert.deepEqual(a.frames, [])
})

test('a call that was sent twice goes on through an overload', async () => {
  const { session, a } = await joined(),
    call = session.call('m')
  await a.receive(REQUEST)
  a.send(refusal(1, 'retry'))
  await a.receive(REQUEST)
  a.send(shed(1))
  await pass(90)
  assert.deepEqual(a.frames, [])
  await a.receive(REQUEST)
  a.send(reply(1, 5, '7'))
  assert.equal(await call, 7)
})

test('all sessions share one WebSocket, and all return on the next one at once', async () => {
  const client = connect({ nodes }),
    all = []
  for (let i = 0; i < 20; i++) all.push(await joined({}, client))
  assert.equal(net.sockets.length, 1)
  net.refusing.add(all[0].a.host)
  const lost = clock
  all[0].a.socket.drop()
  await new Promise(setImmediate)
  for (const _ of all) (await accept(ATTACH)).send(attached('b', 6))
  await until(() => all.every(({ session }) => session.state.node === 'b'))
  assert.deepEqual([net.sockets.length, clock], [2, lost])
})

test('a large call waits for credit, and holds up no other session', async () => {
  const { client, session, a } = await joined(),
    other = await joined({}, client),
    large = session.call('m', 'x'.repeat(100_000))
  const small = other.session.call('m')
  await other.a.receive(REQUEST)
  other.a.send(reply(1, 5, JSON.stringify('y'.repeat(70_000))))
  assert.equal((await small).length, 70_000)
  await pass(5)
  assert.deepEqual([a.bytes, a.frames.length, other.a.credit > 70_000], [64 << 10, 0, true])
  a.grant(64 << 10)
  assert.equal((await a.receive(REQUEST))[8].length, 100_002)
  a.send(reply(1, 5))
  assert.equal(await large, null)
})

test('a page queries as a listener, joins at its first call, and leaves when it is idle', async () => {
  const session = connect({ nodes }).resume(ticketOf('s')),
    snapshot = session.snapshot('total'),
    reader = await accept(ATTACH)
  assert.deepEqual(pick(reader.first, 130, 136), [1, 1])
  reader.send(attached('a', 5))
  assert.deepEqual(pick(await reader.receive(REQUEST), 5, 10), [1, 1])
  reader.send(reply(1, 5, '3', { 15: 17 }))
  assert.deepEqual(await snapshot, { value: 3, lastPush: `17${life}` })

  const both = [session.call('add'), session.query('total')],
    guest = await accept(ATTACH)
  assert.deepEqual(pick(guest.first, 8, 130, 136), [1, undefined, 1])
  guest.send(attached('a', 5))
  guest.send(reply((await guest.receive(REQUEST))[1], 5), reply((await guest.receive(REQUEST))[1], 5))
  await Promise.all(both)
  await guest.receive(DETACH)
  guest.end(bye('ok'))
  await until(() => net.open.length === 0)
  assert.equal(session.state.is, 'idle')
})

test('a page that has joined stays until it leaves, which waits for its calls', async () => {
  const { session, a, leave } = await joined()
  await pass(30_000)
  const calls = Array.from({ length: 40 }, () => session.call('m')),
    left = leave()
  a.socket.drop()
  const b = await accept(ATTACH)
  b.send(attached('b', 6))
  await pass(5)
  assert.equal(b.frames.length, 32)
  for (let seq = 1; seq <= calls.length; seq++) b.send(reply((await b.receive(REQUEST))[1], 6))
  await b.receive(DETACH)
  b.end(bye('ok'))
  await Promise.all([...calls, left])
  assert.deepEqual(net.open, [])
})

test('without a place in its session, and with a key of its own, a page calls over HTTP', async t => {
  const fetch = t.mock.method(globalThis, 'fetch', async () => new Response('7'))
  const session = connect({ nodes }).resume(ticketOf('s')),
    call = session.call('m')
  ;(await accept(ATTACH)).end(bye('too_many'))
  assert.deepEqual([await settled(call), await settled(session.call('m'))], [7, 7])
  await pass(10_000)
  assert.equal(await settled(session.call('m', 1, { idempotencyKey: 'k' })), 7)
  assert.deepEqual(
    fetch.mock.calls.map(c => c.arguments[1].headers.get('idempotency-key').length),
    [32, 32, 1],
  )
  ignore(session.call('m'))
  await accept(ATTACH)
})

test('beyond a quota of listeners a page queries over HTTP, and its pushes are refused', async t => {
  t.mock.method(globalThis, 'fetch', async () => new Response('7'))
  const session = connect({ nodes }).resume(ticketOf('s')),
    query = session.query('q')
  ;(await accept(ATTACH)).end(bye('quota_exceeded'))
  assert.equal(await settled(query), 7)
  const next = session.pushes().next()
  ;(await accept(ATTACH)).end(bye('quota_exceeded'))
  await assert.rejects(next, { code: 'quota_exceeded' })
})

test('after the loss of its window a page repeats its queries, but no call that was sent', async () => {
  const { session, a } = await joined(),
    call = session.call('m'),
    query = session.query('q')
  await a.receive(REQUEST)
  a.end(bye('retry'))
  const later = session.call('later')
  ;(await accept(ATTACH)).end(bye('client_gone'))
  await assert.rejects(call, { code: 'client_gone', retryable: false })
  const b = await accept(ATTACH)
  assert.notDeepEqual(b.first[4], a.first[6])
  b.send(attached('a', 5))
  assert.deepEqual(
    [b.first[8], ...pick(await b.receive(REQUEST), 1, 7), ...pick(await b.receive(REQUEST), 2, 3, 7)],
    [1, 1, 'q', 1, undefined, 'later'],
  )
  b.send(reply(1, 5, '1'), reply(2, 5, '2'))
  assert.deepEqual([await query, await later], [1, 2])
})

test('a move takes the calls along', async () => {
  const { session, a } = await joined(),
    states = []
  let seen = session.state
  session.watch(state => {
    if (state !== seen) states.push([state.is, state.node, state.planned])
    seen = state
  })
  a.send(pivot)
  ;(await accept(ATTACH)).end(bye('retry')) // the relay's connection was to a former process
  const b = await accept(ATTACH)
  assert.deepEqual([b.socket, ...pick(b.first, 5, 6, 7, 11, 12)], [a.socket, undefined, 'token', 77, 1, 'id-b'])
  b.send({ 7: {} })
  const first = session.call('m')
  await a.receive(REQUEST)
  a.send(frozen)
  const second = session.call('m')
  assert.deepEqual([(await b.receive(REQUEST))[1], (await b.receive(REQUEST))[1]], [1, 2])
  a.end(bye('moved')) // the former owner often ends before the next one speaks
  await pass(100)
  b.send(attached('b', 6, { 8: true }), reply(1, 6, '1'), reply(2, 6, '2'))
  assert.equal((await b.receive(CONFIRM))[1], 6)
  assert.deepEqual([await first, await second, states, b.frames, net.waiting], [1, 2, [['live', 'b', true]], [], []])
})

test('a move that is aborted gives the calls back', async () => {
  const { session, a } = await joined()
  a.send(pivot, frozen)
  const b = await accept(ATTACH),
    call = session.call('m')
  await b.receive(REQUEST)
  b.end({ 10: {} })
  a.send({ 9: {} })
  a.send(reply((await a.receive(REQUEST))[1], 5, '1'))
  assert.equal(await call, 1)
})

test('a page whose node dies during a freeze returns at once', async () => {
  const { session, a } = await joined(),
    call = session.call('m'),
    began = clock
  a.send(pivot, frozen)
  await accept(ATTACH)
  a.socket.drop()
  const b = await accept(ATTACH)
  assert.ok(clock - began < 100)
  b.send(attached('b', 6))
  b.send(reply((await b.receive(REQUEST))[1], 6, '1'))
  assert.equal(await call, 1)
})

test('a call that is refused for a while is sent again', async () => {
  for (const code of again.filter(code => code !== 'change_under_way')) {
    // of the admin API
    const { session, a } = await joined(),
      call = session.call('vote')
    await a.receive(REQUEST)
    a.send(refusal(1, code))
    await until(() => a.frames.length + net.waiting.length > 0)
    const b = a.frames.length > 0 ? a : await accept(ATTACH)
    if (b !== a) b.send(attached('b', 6))
    assert.deepEqual(pick(await b.receive(REQUEST), 1, 2), [1, 2], code)
    b.send(reply(1, 6, '1'))
    assert.equal(await call, 1)
  }
})

test('final refusals are typed', async () => {
  const { session, a } = await joined(),
    calls = [session.call('m'), session.call('m')]
  a.send(
    reply(1, 5, null, { 4: codes.handler_error, 5: 'a bug' }),
    reply(2, 5, null, { 4: codes.application_error, 5: 'poor: 3 are left' }),
  )
  await assert.rejects(calls[0], { name: 'BatonError', code: 'handler_error', message: 'a bug', retryable: false })
  await assert.rejects(calls[1], { code: 'application_error', appCode: 'poor', message: '3 are left' })
})

test('the refusal of a call that was sent twice is reported only when it is cancelled', async () => {
  for (const [outcome, want] of [
    [{ 4: codes.cancelled }, 'no_app'],
    [{}, 'ok'],
  ]) {
    const { session, a } = await joined({ timeoutMs: 3000 }),
      call = session.call('m').then(
        () => 'ok',
        e => e.code,
      )
    while ((await until(() => a.frames.length > 0), a.frames.shift().kind === REQUEST)) a.send(refusal(1, 'no_app'))
    a.send(reply(1, 5, null, outcome))
    assert.equal(await call, want)
  }
})

test('a call that is given up is cancelled, and later calls name it', async () => {
  const { session, a } = await joined(),
    stop = new AbortController()
  const aborted = session.call('m', 1, { signal: stop.signal }),
    late = session.call('m', 2, { timeoutMs: 50 })
  stop.abort()
  await assert.rejects(aborted, { name: 'AbortError' })
  await assert.rejects(settled(late), { code: 'deadline_exceeded', retryable: false })
  assert.equal(getEventListeners(stop.signal, 'abort').length, 0)
  ignore(session.call('m'))
  await pass(5)
  assert.deepEqual(
    a.frames.map(f => [f.kind, f[1]]),
    [
      [REQUEST, 1],
      [REQUEST, 2],
      [CANCEL, 1],
      [CANCEL, 2],
      [REQUEST, 3],
    ],
  )
  assert.equal(a.frames[4][3], 2)
})

test('requests that reach no node fail with the reason, and leave nothing behind', async () => {
  net.refusing = new Set('ab')
  const client = connect({ nodes, timeoutMs: 500 })
  await assert.rejects(settled(client.create()), { code: 'unavailable', message: /cannot reach http/, retryable: true })
  await assert.rejects(settled(client.resume(ticketOf('s')).call('m')), { code: 'unavailable', retryable: true })
  await assert.rejects(client.create({ signal: AbortSignal.abort() }), { name: 'AbortError' })
  await pass(5)
  const dials = net.sockets.length
  await pass(10_000)
  assert.equal(net.sockets.length, dials)
})

test("a call that was sent keeps the application's code when its member is refused", async () => {
  const { session, a } = await joined(),
    call = session.call('m')
  await a.receive(REQUEST)
  a.end(bye('retry'))
  ;(await accept(ATTACH)).end(bye('application_error', { 2: 'full: there is no seat' }))
  await assert.rejects(settled(call), { code: 'application_error', appCode: 'full', retryable: false })
})

test('a session ends with these codes', async () => {
  for (const code of ended.filter(code => !['client_gone', 'displaced'].includes(code))) {
    const { session, a } = await joined(),
      call = session.call('m')
    a.end(bye(code))
    await assert.rejects(call, { code })
    assert.equal(session.state.error.code, code)
  }
})

test('a node that falls silent is left, and one with a slow handler is not', async () => {
  const { session, a } = await joined(),
    slow = session.call('m')
  await pass(10_000)
  a.send(reply(1, 5, '1'))
  assert.deepEqual([await slow, net.sockets.length], [1, 1])
  net.silent.add(a.host)
  const began = clock
  ignore(session.call('m'))
  assert.notEqual((await accept(ATTACH)).host, a.host)
  assert.ok(clock - began <= 1300)
})

test('an idle page notices a dead connection within seconds, and only answers the heartbeats', async () => {
  const { session, a } = await joined()
  for (let i = 0; i < 5; i++) await pass(4000).then(() => a.socket.beat())
  const { bytes } = a
  await pass(4000).then(() => a.socket.beat())
  await pass(5)
  assert.deepEqual([a.socket.pings, a.socket.heartbeats, a.ack[30], a.bytes], [0, 6, 1, bytes])
  net.silent = new Set('ab')
  const began = clock
  await until(() => session.state.is === 'away', 50)
  assert.ok(clock - began <= 8000)
})

/** Returns the channel of a page that has read twenty pushes at an interval. */
async function reading(intervalMs, options) {
  const { channel } = await following(connect({ nodes, ...options }).resume(ticketOf('s')))
  for (let seq = 1; seq <= 20; seq++) await pass(intervalMs).then(() => channel.send(push(seq)))
  return channel
}

test('a reader leaves a dead line soon after its data has stopped', async () => {
  const a = await reading(100),
    began = clock
  net.silent.add(a.host)
  assert.notEqual((await accept(ATTACH)).host, a.host)
  assert.ok(clock - began <= 600)
})

test('steady pushes cost no pings, and their end only a few', async () => {
  for (const intervalMs of [100, 700, 4000]) {
    const { socket } = await reading(intervalMs)
    assert.equal(socket.pings, 0)
    for (let i = 0; i < 10; i++) await pass(4000).then(() => socket.beat())
    assert.ok(socket.pings <= 3, `${socket.pings} pings`)
  }
})

test('a node that stalls for a second gets one further connection, and keeps its page', async () => {
  net.hello = { 3: node('a'), 4: [node('a')] }
  const a = await reading(100, { nodes: 'http://alias:7400' })
  net.silent = new Set(['a', 'alias'])
  await pass(1000)
  net.silent.clear()
  a.send(push(21))
  await pass(10_000)
  assert.deepEqual([net.sockets.length, net.sockets[1].isClosed, net.open, net.waiting], [2, true, [a.socket], []])
})

test('a large frame may arrive slowly', async () => {
  const { session, a } = await joined({ timeoutMs: Infinity })
  ignore(session.call('m'))
  net.silent.add(a.host)
  a.socket.record(0, a.id, [0, 1, 0, 0])
  for (let i = 0; i < 10; i++) await pass(3000).then(() => a.socket.record(0, a.id, Buffer.alloc(4000)))
  assert.equal(net.sockets.length, 1)
})

test('neither a sleep of the page nor a slow upload counts as a silent node', async () => {
  const { session, a } = await joined({ timeoutMs: Infinity })
  jump(60_000)
  await pass(1000)
  net.silent.add(a.host)
  ignore(session.call('m', 'x'.repeat(300_000)))
  for (let i = 0; i < 5; i++) await pass(2000).then(() => a.grant(64 << 10))
  assert.equal(net.sockets.length, 1)
})

test('a page leaves a node that stops or is cut off, and its other sessions are served until then', async () => {
  for (const trouble of [
    a => a.end(bye('shutting_down')),
    a => a.end(bye('unavailable')),
    a => net.leaderless.add(a.host),
  ]) {
    const { client, session, a } = await joined(),
      other = await joined({}, client)
    ignore(session.call('m'))
    trouble(a)
    const b = await accept(ATTACH),
      c = await accept(ATTACH)
    assert.deepEqual([b.host === a.host, c.socket, other.a.socket.isOpen], [false, b.socket, false])
    for (const channel of [b, c]) channel.end(bye('revoked'))
    net.leaderless.clear()
  }
})

test('one session in trouble does not keep the others reconnecting', async () => {
  const { a } = await joined(),
    began = clock
  for (let channel = a; clock < began + 60_000; channel = await accept(ATTACH)) channel.end(bye('unavailable'))
  assert.ok(net.sockets.length < 9)
})

test('a page learns the other nodes, but not behind a proxy', async () => {
  const inner = n => ({ 1: n, 3: `10.0.0.${n}`, 4: 7400 })
  for (const [url, hello, want] of [
    ['http://a:7400', { 3: node('a'), 4: [node('a'), node('c')] }, ['c']],
    ['http://a', { 3: node('b'), 4: [node('b'), node('c')] }, ['a']],
    ['https://a:7400', { 3: inner('1'), 4: [inner('1'), inner('2')] }, ['a']],
  ]) {
    net.hello = hello
    const before = net.sockets.length,
      { a } = await joined({ nodes: url })
    await pass(5)
    net.refusing.add('a')
    a.socket.drop()
    await pass(500)
    net.refusing.clear()
    ;(await accept(ATTACH)).end(bye('revoked'))
    assert.deepEqual([...new Set(net.sockets.slice(before + 1).map(socket => socket.host))], want)
  }
})

const listOf = names => ({ 3: node('a'), 4: [...names].map(node) })

/** Lets time pass on a channel whose node is well. */
async function idle(channel, seconds) {
  for (let i = 0; i < seconds; i++) {
    channel.socket.beat()
    await pass(1000)
  }
}

/** Ends the node of a channel, and returns the hosts that the page dials until it has attached again. */
async function hostsAfterCrash(channel) {
  const before = net.sockets.length
  net.refusing.add(channel.host)
  channel.socket.drop()
  await pass(500)
  net.refusing.clear()
  ;(await accept(ATTACH)).end(bye('revoked'))
  return new Set(net.sockets.slice(before).map(socket => socket.host))
}

for (const [former, seconds] of [
  ['a', 11],
  ['ab', 61],
])
  test(`an idle page that knows the nodes "${former}" follows the cluster within ${seconds} s`, async () => {
    net.hello = listOf(former)
    const { a } = await joined({ nodes: 'http://a:7400' })
    await pass(5)
    net.hello = listOf('ac')
    await idle(a, seconds)
    assert.ok(net.hellos <= 3 && net.sockets.length === 1)
    assert.deepEqual(await hostsAfterCrash(a), new Set('c'))
  })

test('a node that is alone after a restore does not make a page forget the others', async () => {
  net.hello = listOf('ac')
  const { a } = await joined({ nodes: 'http://a:7400' })
  await pass(5)
  net.hello = listOf('a')
  net.refusing.add('c')
  a.socket.drop()
  const restored = await accept(ATTACH)
  restored.send(attached('a', 6))
  await pass(5)
  net.refusing.clear()
  assert.deepEqual(await hostsAfterCrash(restored), new Set('c'))
})

test('if a node does not accept, the client dials the next one and hangs up', async () => {
  net.silent.add('a')
  for (let i = 0; i < 10; i++) {
    const began = clock,
      { a } = await joined()
    assert.ok(a.host === 'b' && clock - began <= 300)
  }
  assert.ok(net.sockets.every(socket => socket.host === 'b' || socket.isClosed))
})

test('without a node the client asks less and less often, and at once when the page is online again', async t => {
  const page = new EventTarget()
  globalThis.addEventListener = page.addEventListener.bind(page)
  t.after(() => delete globalThis.addEventListener)
  const { a } = await joined()
  net.refusing = new Set('ab')
  a.socket.drop()
  await pass(120_000)
  const dials = net.sockets.length
  await pass(30_000)
  assert.ok(net.sockets.length - dials < 30)
  net.refusing.clear()
  const online = clock
  page.dispatchEvent(new Event('online'))
  await accept(ATTACH)
  assert.ok(clock - online < 20)
})

test('a session ends with its cluster, and not for one wrong node', async () => {
  const { session, a } = await joined(),
    began = clock
  a.socket.drop()
  const wrong = await accept(ATTACH)
  wrong.end(bye('wrong_cluster'))
  const right = await accept(ATTACH)
  assert.notEqual(right.host, wrong.host)
  right.end(attached('a', 5))
  while ((await until(() => net.waiting.length > 0 || session.state.is === 'ended'), net.waiting.length > 0))
    net.waiting.shift().end(bye('wrong_cluster'))
  assert.deepEqual([session.state.error.code, clock - began > 3000], ['wrong_cluster', true])
})

test('refused credentials are fetched again, once, and no call is lost', async () => {
  let fetched = 0
  const { session, a } = await joined({ credentials: async id => `${id} ${++fetched}` }),
    call = session.call('m')
  const expect = async credentials => {
    const channel = await accept(ATTACH)
    assert.equal(String(channel.first[60]), credentials)
    return channel
  }
  a.end(bye('token_expired'))
  ;(await expect('s 2')).end(attached('a', 5), reply(1, 5, '1'), bye('retry'))
  assert.equal(await call, 1)
  for (const credentials of ['s 2', 's 3']) (await expect(credentials)).end(bye('not_authorised'))
  await until(() => session.state.error?.code === 'not_authorised')

  const denied = connect({ nodes }).resume(session.ticket).call('m')
  ;(await accept(ATTACH)).end(bye('not_authorised'))
  await assert.rejects(denied, { code: 'not_authorised' })
})

test('an open is repeated as the same open, and follows a redirect', async () => {
  const opening = connect({ nodes }).create({ id: 's', ttlSeconds: 60 }),
    a = await accept(OPEN)
  a.socket.drop()
  const b = await accept(OPEN)
  assert.deepEqual([b.first[4], b.first[5], ...pick(b.first, 7, 9)], [a.first[4], a.first[5], 6e7, 1])
  b.end({ 3: { 1: node('c') } })
  const c = await accept(ATTACH)
  assert.deepEqual(pick(c.first, 8, 11, 12), [1, 1, 'id-c'])
  c.send(attached('c', 5))
  assert.equal((await opening).ticket, ticketOf('s', a.first[4]))
  assert.deepEqual([a.first[541], c.first[130]], [1, 1], 'it only listens')
})

test('a generated id is that of the protocol, and yields to the id that a node offers', async () => {
  const opening = connect({ nodes }).create(),
    a = await accept(OPEN),
    offer = bye('retry', { 520: 'other', 521: 'nonce' })
  assert.deepEqual(pick(a.first, 3), [
    createHash('sha256').update('baton id').update(a.first[5]).digest('hex').slice(0, 32),
  ])
  a.end(offer)
  const b = await accept(OPEN)
  b.send(attached('b', 5))
  assert.deepEqual([...pick(b.first, 3, 5), (await opening).id], ['other', 'nonce', 'other'])

  ignore(connect({ nodes }).create({ id: 'mine' }))
  ;(await accept(OPEN)).end(offer)
  assert.equal(String((await accept(OPEN)).first[3]), 'mine')
})

test('pushes come in order and once, through a move, and a gap is reported', async () => {
  const { events, done, channel } = await following(connect({ nodes }).resume(ticketOf('s')), {}, [
    attached('a', 5, { 30: `4${life}` }),
  ])
  assert.deepEqual(pick(channel.first, 10, 130, 136), [Number.MAX_SAFE_INTEGER, 1, undefined])
  channel.end(
    push(4),
    push(5, 'a.b\n{"x":1}'),
    push(5),
    push(6, 'a\nnot JSON'),
    push(9, Buffer.from([255])),
    bye('moved', { 3: 1 }),
  )
  const b = await accept(ATTACH)
  assert.deepEqual(pick(b.first, 8, 10), [undefined, 9])
  b.end(attached('b', 5, { 21: 12 }), push(12), bye('session_closed'))
  await done
  assert.deepEqual(events, [
    { type: 'push', id: `5${life}`, topic: 'a.b', value: { x: 1 } },
    { type: 'push', id: `6${life}`, text: 'a\nnot JSON' },
    { type: 'gap', id: `8${life}`, missed: 2 },
    { type: 'push', id: `9${life}`, base64: '/w==' },
    { type: 'gap', id: `11${life}`, missed: 2 },
    { type: 'push', id: `12${life}`, value: 12 },
  ])
})

test('the pushes of others are no gap, and hide none', async () => {
  const hidden = (seq, count) => ({ 5: { 1: seq, 2: 5, 4: count } })
  const { events, done, channel } = await following(connect({ nodes }).resume(ticketOf('s')))
  channel.end(push(1), hidden(300, 299), push(301), hidden(305, 2), hidden(306, 1), bye('moved', { 3: 1 }))
  const b = await accept(ATTACH)
  assert.equal(b.first[10], 306)
  b.end(attached('b', 5, { 21: 305 }), hidden(308, 4), push(309), bye('session_closed'))
  await done
  assert.deepEqual(
    events.map(event => event.value ?? [event.id, event.missed]),
    [1, 301, [`303${life}`, 2], 309],
  )
})

test('a position of another session, or from before a restore, gives a gap', async () => {
  const session = connect({ nodes }).resume(ticketOf('s')),
    now = attached('a', 5, { 30: `9${life}` })
  const other = await following(session, { after: '3-1-7' }, [now, push(4)]),
    anew = await accept(ATTACH)
  assert.equal(anew.first[10], undefined)
  anew.send(now, push(1))
  const restored = await following(session, { after: '3-2a-6' }, [now, push(4), push(10)])
  await pass(5)
  assert.deepEqual(
    [other, restored].map(({ events }) => events.map(e => [e.id, e.missed])),
    [
      [
        [`0${life}`, 0],
        [`1${life}`, undefined],
      ],
      [
        [`9${life}`, 0],
        [`10${life}`, undefined],
      ],
    ],
  )

  restored.channel.end(bye('retry'))
  ;(await accept(ATTACH)).end(bye('client_gone'))
  ;(await accept(ATTACH)).end(attached('a', 1, { 30: '2-2a-8' }), bye('revoked'))
  await assert.rejects(restored.done, { code: 'revoked' })
  assert.deepEqual(restored.events.at(-1), { type: 'gap', id: '2-2a-8', missed: 0 })
  await assert.rejects(session.pushes({ after: '17' }).next(), TypeError)
})

test('only pushes that the application has read are acknowledged', async () => {
  const pushes = connect({ nodes }).resume(ticketOf('s')).pushes({ after: 0 }),
    first = pushes.next(),
    a = await accept(ATTACH)
  a.send(attached('a', 5), ...Array.from({ length: 200 }, (_, i) => push(i + 1)))
  await first
  a.socket.beat()
  await until(() => a.ack?.[1] === 1)
  for (let i = 0; i < 100; i++) await pushes.next()
  await until(() => a.ack[1] === 65)
  await pushes.return()
  assert.deepEqual(net.open, [])
})

test('bytes are sent as they are, and values that JSON would lose are refused', async () => {
  const { session, a } = await joined(),
    { buffer } = Uint8Array.of(1, 2, 3, 4)
  let seq = 0
  for (const [input, want] of [
    [buffer, [1, 2, 3, 4]],
    [new DataView(buffer, 1, 2), [2, 3]],
    [new Uint16Array(buffer, 2), [3, 4]],
    [runInNewContext('Uint8Array.of(5).buffer'), [5]],
  ]) {
    const call = session.call('m', input)
    assert.deepEqual([...(await a.receive(REQUEST))[8]], want)
    a.send(reply(++seq, 5, '1'))
    assert.deepEqual(await call, Uint8Array.of(49))
  }
  for (const input of [NaN, { buffer }, new Blob(['a']), Promise.resolve()])
    await assert.rejects(session.call('m', input), TypeError)
  for (const timeoutMs of ['60', -1, NaN]) await assert.rejects(session.call('m', 1, { timeoutMs }), TypeError)
  await assert.rejects(session.call('é'.repeat(129)), { code: 'bad_request' })
  await assert.rejects(session.call('m', 'x'.repeat(1 << 20)), { code: 'request_too_large' })
  assert.deepEqual(a.frames, [])
})

test('an error in a watcher is reported, and the client goes on', async t => {
  const { session, a } = await joined(),
    errors = []
  t.mock.method(globalThis, 'queueMicrotask', f =>
    Promise.resolve()
      .then(f)
      .catch(e => errors.push(e.name)),
  )
  session.watch(state => state.node.toUpperCase())
  a.socket.drop()
  ;(await accept(ATTACH)).send(attached('b', 6))
  await until(() => session.state.is === 'live')
  assert.deepEqual(new Set(errors), new Set(['TypeError']))
  assert.notEqual(String(session), '[object Object]', 'Vue would wrap it in a proxy')
})

test('narrowed secrets are those of the protocol', async () => {
  const ticket = name => ticketOf('s', Buffer.from(secrets[name], 'hex'))
  for (const [from, to, want] of [
    ['close', 'call', 'call'],
    ['close', 'listen', 'listen'],
    ['call', 'listen', 'listen'],
    ['listen', 'close', 'listen'],
  ]) {
    assert.equal(await narrow(ticket(from), to), ticket(want))
  }
  await assert.rejects(narrow(ticket('close'), 'read'), TypeError)
})
