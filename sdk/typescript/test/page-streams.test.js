// What a page sends for its streams, and what it makes of the owner's frames. page-histories.js and test/web have real nodes.
import assert from 'node:assert/strict'
import { getEventListeners, once } from 'node:events'
import { readFileSync } from 'node:fs'
import { afterEach, beforeEach, test } from 'node:test'
import { connect } from 'baton-sdk/client'
import { WebSocket, WebSocketServer } from 'ws'
import { accept, ATTACH, CONFIRM, DETACH, net, pass, REQUEST, settled, until } from './fake-nodes.js'

const STREAM_INPUT = 24
const [JSON_FORMAT, TEXT, BINARY, INPUT_END, CONTINUES] = [0, 1, 2, 3, 0x80]
const [DONE, FAILED, CANCELLED, LOST, TOO_SLOW] = [0, 1, 2, 3, 4]
const { codes } = JSON.parse(readFileSync(new URL('../../../docs/protocol.json', import.meta.url)))
const attached = (epoch = 5, more = {}) => ({ 2: { 2: epoch, 4: { 1: 'a' }, 30: '0-2a-7', ...more } })
const bye = code => ({ 11: { 1: codes[code], 2: code } })
const pivot = { 6: { 1: 77, 2: { 1: 'b' }, 3: 'token' } }
const frozen = { 8: {} }
const unfrozen = { 9: {} }
const piece = (format, payload) => Buffer.concat([Buffer.from([format]), Buffer.from(payload)])
const texts = (...payloads) => payloads.map(payload => piece(TEXT, payload))
const endOf = (reason, code = 'ok', message = '', status = 0) => ({ 1: reason, 2: codes[code], 3: message, 4: status })
const cancelled = { end: endOf(CANCELLED, 'cancelled'), released: true }
const output = ({ id = 'id1', taken, first, pieces, end, released, ackWanted }) => ({
  24: { 1: id, 2: taken, 3: first, 4: pieces, 5: end, 6: released, 7: ackWanted },
})

const window = new EventTarget()
globalThis.addEventListener = window.addEventListener.bind(window)
globalThis.removeEventListener = window.removeEventListener.bind(window)

let client, session

beforeEach(() => {
  net.reset()
  client = connect({ nodes: 'http://a:7400', credentials: 'ada' })
  session = client.session('s')
})

afterEach(async () => {
  await settled(client.logOut())
  assert.equal(net.open.length, 0)
  assert.deepEqual(getEventListeners(window, 'pagehide'), [])
})

async function admit(epoch) {
  const guest = await accept(ATTACH)
  guest.send(attached(epoch))
  guest.grant(1 << 30)
  return guest
}

async function replyToOpen(guest, id = 'id1') {
  const request = await guest.receive(REQUEST)
  guest.send({ 4: { 1: request[1], 3: 5, 6: id, 7: true } })
  return request
}

/** Opens the first stream of the page, and returns its channel. */
async function serve() {
  const guest = await admit()
  await replyToOpen(guest)
  await guest.receive(STREAM_INPUT)
  return guest
}

/** Returns the frames that the page has sent since the last look, without their zero fields. */
async function inputs(guest) {
  await pass(1)
  const names = ['id', 'received', 'paused', 'number', 'message', 'leave', 'status', 'text']
  return guest.frames.splice(0).map(({ kind, 1: _, ...fields }) => {
    assert.equal(kind, STREAM_INPUT)
    const show = value => (typeof value === 'number' ? value : value.toString('latin1'))
    return Object.fromEntries(Object.entries(fields).map(([number, value]) => [names[number - 1], show(value)]))
  })
}

const numbers = async guest => (await inputs(guest)).flatMap(input => input.number ?? [])

/** Reads a stream to its end, and returns its messages and then 'done' or the code of its error. */
async function readAll(stream) {
  const got = []
  try {
    for await (const message of stream) got.push(message)
    return [...got, 'done']
  } catch (error) {
    return [...got, error.code]
  }
}

/** Returns the events of a WebSocket so far. */
function record(ws) {
  const events = []
  ws.onopen = () => events.push('open')
  ws.addEventListener('message', ({ data }) => events.push(data))
  ws.onerror = ({ error }) => events.push(`error ${error.code}`)
  ws.onclose = ({ code, reason, wasClean }) => events.push({ code, reason, wasClean })
  return events
}

const closed = ws => until(() => ws.readyState === ws.CLOSED)

test('a stream carries text, bytes and JSON, and ends cleanly after its messages', async () => {
  const stream = session.stream('talk', { to: 'bob' })
  const bytes = new Uint8Array([0, 1, 2])
  await Promise.all([stream.send('hi'), stream.send(bytes.subarray(1)), stream.send({ n: 1 })])
  bytes.fill(9)
  stream.end()
  await assert.rejects(stream.send('late'), { code: 'stream_ended' })
  const guest = await admit()
  const request = await replyToOpen(guest)
  await stream.opened
  assert.deepEqual([`${request[7]}`, `${request[8]}`, stream.id], ['baton.stream.open/talk', '{"to":"bob"}', 'id1'])
  assert.deepEqual(await inputs(guest), [
    {},
    { number: 1, message: '\x01hi' },
    { number: 2, message: '\x02\x01\x02' },
    { number: 3, message: '\x00{"n":1}' },
    { number: 4, message: String.fromCharCode(INPUT_END) },
  ])

  const pieces = [piece(TEXT | CONTINUES, [0xc3]), piece(TEXT, [0xab]), piece(BINARY, [7]), piece(JSON_FORMAT, '[1]')]
  guest.send(output({ taken: 4, first: 1, pieces, end: endOf(DONE) }))
  assert.deepEqual(await inputs(guest), [{ received: 4, leave: 1 }])
  guest.send(output({ taken: 4, end: endOf(DONE), released: true }))
  assert.deepEqual(await readAll(stream), ['ë', new Uint8Array([7]), [1], 'done'])
  assert.equal(await stream.close(), true)
})

test('a message that would not arrive unchanged is refused, and the stream goes on', async () => {
  const stream = session.stream('talk')
  const guest = await serve()
  for (const message of [undefined, NaN, new Date(), '\ud800']) await assert.rejects(stream.send(message), TypeError)
  await assert.rejects(stream.send(new Uint8Array(1_024_001)), { code: 'value_too_large' })
  await stream.send('😀')
  assert.deepEqual(await numbers(guest), [1])
})

for (const [name, interrupt] of Object.entries({
  'a lost connection': guest => guest.socket.drop(),
  client_gone: guest => guest.end(bye('client_gone')),
})) {
  test(`a stream has no hole and no double after ${name}`, async () => {
    const stream = session.stream('talk')
    const reading = readAll(stream)
    const former = await serve()
    for (const message of ['a', 'b', 'c']) await stream.send(message)
    former.send(output({ taken: 1, first: 1, pieces: [...texts('A'), piece(TEXT | CONTINUES, 'B')] }))
    interrupt(former)
    await stream.send('d')

    const guest = await admit(6)
    assert.deepEqual(guest.first[150], former.first[150], 'the tab stays')
    assert.equal(guest.first[4].equals(former.first[4]), name !== 'client_gone')
    assert.deepEqual(await inputs(guest), [
      { received: 2 },
      { received: 2, number: 2, message: '\x01b' },
      { received: 2, number: 3, message: '\x01c' },
      { received: 2, number: 4, message: '\x01d' },
    ])
    const pieces = [piece(TEXT | CONTINUES, 'B'), ...texts('b', 'C')]
    guest.send(output({ taken: 4, first: 2, pieces, end: endOf(DONE) }))
    assert.deepEqual(await reading, ['A', 'Bb', 'C', 'done'])
  })
}

test('a stream waits while its session is frozen, and then follows the owner', async () => {
  const stream = session.stream('talk')
  const source = await serve()
  source.send(frozen)
  await stream.send('a')
  assert.deepEqual(await inputs(source), [])
  source.send(unfrozen)
  assert.deepEqual(await inputs(source), [{}, { number: 1, message: '\x01a' }])

  source.send(pivot, frozen)
  const target = await accept(ATTACH)
  await stream.send('b')
  assert.deepEqual([await inputs(source), await inputs(target)], [[], []])
  target.send(attached(6, { 8: true }))
  await target.receive(CONFIRM)
  assert.deepEqual(await numbers(target), [1, 2])
})

test('a hole is an error', async () => {
  const stream = session.stream('talk')
  const guest = await serve()
  guest.send(output({ first: 1, pieces: texts('a') }), output({ first: 3, pieces: texts('c'), end: endOf(DONE) }))
  assert.deepEqual(await readAll(stream), ['a', 'stream_lost'])
})

test('send waits while the window is full, and fails with the error of the stream', async () => {
  const stream = session.stream('talk')
  const guest = await serve()
  const outcomes = []
  const note = outcome => outcomes.push(outcome?.appCode ?? 'queued')
  for (let i = 0; i < 6; i++) stream.send(new Uint8Array((64 << 10) - 129)).then(note, note)
  assert.deepEqual([await numbers(guest), outcomes.length], [[1, 2, 3, 4], 4])
  guest.send(output({ taken: 1 }))
  assert.deepEqual([await numbers(guest), outcomes.length], [[5], 5])
  guest.send(output({ taken: 1, first: 1, pieces: texts('a'), end: endOf(FAILED, 'application_error', 'rude: no') }))
  await assert.rejects(stream.send('more'), { appCode: 'rude', message: 'no' })
  assert.equal(outcomes[5], 'rude')
  assert.deepEqual(await readAll(stream), ['a', 'application_error'])
  assert.equal(await settled(stream.close()), false)
})

test('a stream has at most 256 messages on their way', async () => {
  const stream = session.stream('talk')
  const guest = await serve()
  for (let i = 0; i < 258; i++) stream.send('a').catch(() => {})
  assert.equal((await numbers(guest)).length, 256)
  guest.send(output({ taken: 1 }))
  assert.deepEqual(await numbers(guest), [257])
})

test('a session that lacks space learns at once which pieces have arrived', async () => {
  session.stream('talk')
  const guest = await serve()
  guest.send(output({ first: 1, pieces: texts('a') }))
  assert.deepEqual(await inputs(guest), [])
  guest.send(output({ ackWanted: true }), output({ ackWanted: true }))
  assert.deepEqual(await inputs(guest), [{ received: 1 }])
})

test('a stream that opens after its timeout is left', async () => {
  session.stream('talk')
  const guest = await serve()
  const late = session.stream('talk', undefined, { timeoutMs: 100 })
  const request = await guest.receive(REQUEST)
  await assert.rejects(settled(late.opened), { code: 'deadline_exceeded' })
  guest.frames.length = 0
  guest.send({ 4: { 1: request[1], 3: 5, 6: 'id2', 7: true } })
  assert.deepEqual(await inputs(guest), [{ leave: 1 }])
})

test('a stream that nobody reads is acknowledged and paused, and holds up no other', async () => {
  const unread = session.stream('talk')
  const guest = await serve()
  const other = session.stream('talk')
  await replyToOpen(guest, 'id2')
  await guest.receive(STREAM_INPUT)

  const pieces = [piece(BINARY, new Uint8Array(256 << 10))]
  for (let first = 1; first <= 4; first++) guest.send(output({ first, pieces }))
  assert.deepEqual(await inputs(guest), [{ received: 1 }, { received: 2 }, { received: 3 }, { received: 4, paused: 1 }])
  guest.send(output({ id: 'id2', first: 1, pieces: texts('a') }))
  assert.equal((await other[Symbol.asyncIterator]().next()).value, 'a')

  const reader = unread[Symbol.asyncIterator]()
  await Promise.all([reader.next(), reader.next()])
  assert.deepEqual(await inputs(guest), [])
  await reader.next()
  assert.deepEqual(await inputs(guest), [{ received: 4 }])
})

test('leaving the loop closes the stream after its messages, and the page repeats that until it is released', async () => {
  const stream = session.stream('talk')
  const former = await serve()
  await stream.send('a')
  former.send(output({ first: 1, pieces: texts('x', 'y') }))
  for await (const _ of stream) break
  await assert.rejects(stream.send('b'), { code: 'stream_ended' })
  former.send(output({ first: 3, pieces: [piece(BINARY, new Uint8Array(32 << 10))] }))
  assert.deepEqual(await inputs(former), [{ number: 1, message: '\x01a' }, { received: 3 }])
  former.send(output({ taken: 1 }))
  assert.deepEqual(await inputs(former), [{ received: 3, leave: 1 }])

  former.socket.drop()
  const guest = await admit()
  assert.deepEqual(await inputs(guest), [{ received: 3, leave: 1 }])
  guest.send(output({ taken: 1, end: endOf(DONE), released: true }))
  assert.equal(await stream.close(), true)
  assert.deepEqual(await readAll(stream), ['cancelled'], 'a reader that has missed messages gets no clean end')
  await guest.receive(DETACH)
})

test('an open stream keeps trying, but one that closes gives up', async () => {
  const stream = session.stream('talk')
  const reading = readAll(stream)
  const former = await serve()
  net.refusing.add('a')
  former.socket.drop()
  await stream.send('a')
  await pass(70_000)
  net.refusing.clear()
  const guest = await admit()
  assert.deepEqual(await numbers(guest), [1])
  assert.equal(await settled(stream.close()), false)
  assert.deepEqual(await reading, ['deadline_exceeded'])
  assert.deepEqual(await inputs(guest), [{ leave: 1 }])
})

test('a signal cancels a stream, also while it opens', async () => {
  const controller = new AbortController()
  const stream = session.stream('talk', undefined, { signal: controller.signal })
  const guest = await admit()
  await stream.send('a')
  controller.abort({ code: 'mine' })
  await assert.rejects(stream.opened, { code: 'mine' })
  assert.deepEqual(await readAll(stream), ['mine'])
  await replyToOpen(guest)
  assert.deepEqual(await inputs(guest), [{ leave: 1 }])
  guest.send(output(cancelled))
  assert.deepEqual(getEventListeners(controller.signal, 'abort'), [])
  assert.deepEqual(await readAll(session.stream('talk', undefined, { signal: controller.signal })), ['mine'])
  assert.deepEqual(await inputs(guest), [])
})

/** Each begins a stream, and returns a function that gives it up. */
const givingUp = {
  'a stream that is closed'() {
    const stream = session.stream('talk')
    return async () => assert.deepEqual([await stream.close(), await readAll(stream)], [true, ['cancelled']])
  },
  'a stream that is aborted with a message'() {
    const controller = new AbortController()
    void session.stream('talk', undefined, { signal: controller.signal }).send('a')
    return () => controller.abort()
  },
  'a WebSocket that is closed'() {
    const ws = session.webSocket('talk')
    return () => ws.close()
  },
}

for (const [name, begin] of Object.entries(givingUp)) {
  test(`${name} at once sends nothing`, async () => {
    await begin()()
    await pass(100)
    assert.deepEqual(net.sockets, [])
  })

  test(`${name} while the page connects does not open`, async () => {
    const giveUp = begin()
    session.stream('other')
    await until(() => net.waiting.length > 0)
    await giveUp()
    const guest = await admit()
    assert.equal(`${(await replyToOpen(guest))[7]}`, 'baton.stream.open/other')
    assert.deepEqual(await inputs(guest), [{}])
  })
}

test('a stream that is closed at once still delivers its messages', async () => {
  const stream = session.stream('talk')
  void stream.send('a')
  const closing = stream.close()
  const guest = await serve()
  assert.deepEqual(await numbers(guest), [1])
  guest.send(output({ taken: 1, ...cancelled }))
  assert.equal(await closing, true)
})

test('a logout right after the beginning of a stream sends nothing', async () => {
  const stream = session.stream('talk')
  await settled(client.logOut())
  await assert.rejects(settled(stream.opened), { code: 'logged_out' })
  assert.deepEqual(net.sockets, [])
})

test('a stream that gets no place fails, and does not use HTTP', async t => {
  const fetch = t.mock.method(globalThis, 'fetch')
  const stream = session.stream('talk')
  ;(await accept(ATTACH)).end(bye('too_many'))
  await assert.rejects(stream.opened, { code: 'too_many' })
  assert.deepEqual([await readAll(stream), fetch.mock.callCount()], [['too_many'], 0])
})

test('a logout leaves the streams at once, and then the session', async () => {
  const stream = session.stream('talk')
  const guest = await serve()
  await stream.send('not taken')
  guest.send(output({ first: 1, pieces: texts('a') }))
  await inputs(guest)
  const leaving = client.logOut()
  assert.deepEqual(await readAll(stream), ['logged_out'])
  assert.deepEqual(await inputs(guest), [{ received: 1, leave: 1 }])
  guest.send(output(cancelled))
  await guest.receive(DETACH)
  guest.end(bye('ok'))
  await settled(leaving)
})

test('an open stream holds its member after a leave', async () => {
  const leave = await session.join({ wait: false })
  const stream = session.stream('talk')
  const guest = await serve()
  await settled(leave())
  await stream.send('still here')
  assert.deepEqual(await numbers(guest), [1])
})

test('pagehide leaves the streams, and a page that returns learns of it', async () => {
  const ws = session.webSocket('talk')
  const events = record(ws)
  const guest = await serve()
  window.dispatchEvent(new Event('pagehide'))
  assert.deepEqual(await inputs(guest), [{ leave: 1, status: 1001 }])
  await closed(ws)
  assert.deepEqual([events.length, events[1].code], [2, 1001])
})

test('a WebSocket sends all kinds of data in order, and stays open while the page reconnects', async () => {
  const ws = session.webSocket('talk')
  const events = record(ws)
  assert.equal(ws.readyState, ws.CONNECTING)
  assert.throws(() => ws.send('early'), { name: 'InvalidStateError' })
  ;(await serve()).socket.drop()
  for (const data of [new Blob(['ab']), 'ë', new Uint16Array([0x6463]), Uint8Array.of(0x65).buffer, 7]) ws.send(data)
  assert.deepEqual([ws.readyState, ws.bufferedAmount], [ws.OPEN, 8])
  const guest = await admit()
  await until(() => guest.frames.length === 6)
  const sent = (await inputs(guest)).flatMap(input => input.message ?? [])
  assert.deepEqual(sent, ['\x02ab', '\x01\xc3\xab', '\x02cd', '\x02e', '\x017'])

  guest.send(output({ taken: 4, first: 1, pieces: [piece(JSON_FORMAT, '{"n":1}'), piece(BINARY, 'x')] }))
  await until(() => events.length === 3)
  ws.binaryType = 'arraybuffer'
  guest.send(output({ taken: 4, first: 3, pieces: [piece(BINARY, [1, 2])] }))
  await until(() => events.length === 4)
  events[2] = await events[2].text()
  assert.deepEqual(events, ['open', '{"n":1}', 'x', Uint8Array.of(1, 2).buffer])
  assert.deepEqual([ws.readyState, ws.bufferedAmount], [ws.OPEN, 1])
})

test('each message of a WebSocket has a task of its own', async () => {
  const ws = session.webSocket('talk')
  const guest = await serve()
  guest.send(output({ first: 1, pieces: texts('a', 'b', 'c') }))
  for (const want of ['a', 'b', 'c']) {
    const { data } = await new Promise(resolve => ws.addEventListener('message', resolve, { once: true }))
    assert.equal(data, want)
    for (let i = 0; i < 20; i++) await null
  }
})

test('close of a WebSocket checks its arguments, and follows the messages', async () => {
  const ws = session.webSocket('talk')
  const events = record(ws)
  const guest = await serve()
  for (const code of [0, 1001, 2999, 5000]) assert.throws(() => ws.close(code), { name: 'InvalidAccessError' })
  assert.throws(() => ws.close(1000, 'ë'.repeat(62)), { name: 'SyntaxError' })
  ws.send(new Blob(['a']))
  ws.close(4000, 'bye')
  ws.send('dropped')
  assert.equal(ws.readyState, ws.CLOSING)
  assert.equal((await guest.receive(STREAM_INPUT))[4], 1)
  guest.send(output({ taken: 1, first: 1, pieces: texts('unseen') }))
  assert.deepEqual(await inputs(guest), [{ received: 1, leave: 1, status: 4000, text: 'bye' }])
  guest.send(output({ taken: 1, end: endOf(CANCELLED, 'cancelled', 'bye', 4000), released: true }))
  await closed(ws)
  assert.deepEqual(events, ['open', { code: 4000, reason: 'bye', wasClean: true }])
})

test('a WebSocket closes at a message that is too large', async () => {
  const ws = session.webSocket('talk')
  const guest = await serve()
  ws.send(new Uint8Array(1_024_001))
  ws.send('dropped')
  assert.deepEqual(
    (await inputs(guest)).map(({ leave, status }) => [leave, status]),
    [[1, 1009]],
  )
})

test('a WebSocket that is closed early, or refused, never opens', async () => {
  const early = session.webSocket('talk')
  const refused = session.webSocket('talk')
  const events = [record(early), record(refused)]
  const guest = await admit()
  early.close()
  await replyToOpen(guest)
  guest.send({ 4: { 1: 2, 3: 5, 4: codes.application_error, 5: 'full: no seat', 7: true } })
  await Promise.all([closed(early), closed(refused)])
  assert.deepEqual([events[0][0], events[0][1].code], ['error cancelled', 1006])
  assert.deepEqual(events[1], ['error application_error', { code: 1008, reason: 'no seat', wasClean: false }])
})

/** Resolves to all that the user of a WebSocket sees of its events. */
async function observe(ws) {
  const events = []
  for (const type of ['open', 'message', 'error', 'close'])
    ws.addEventListener(type, ({ data, wasClean }) => events.push({ type, data, wasClean }))
  const { code, error } = await new Promise(resolve => ws.addEventListener('close', resolve))
  return { events, code, error }
}

/** Connects a real WebSocket to a server with these options. */
async function connectReal(t, options) {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0, ...options })
  t.after(() => server.close())
  await once(server, 'listening')
  return { server, real: new WebSocket(`ws://127.0.0.1:${server.address().port}`) }
}

for (const [frame, code, error] of [
  [output({ end: endOf(DONE) }), 1000],
  [output({ end: endOf(DONE, 'ok', '', 4001) }), 4001],
  [output({ end: endOf(FAILED, 'handler_error') }), 1011, 'handler_error'],
  [output({ end: endOf(LOST, 'stream_lost'), released: true }), 1012, 'stream_lost'],
  [output({ end: endOf(TOO_SLOW, 'stream_too_slow'), released: true }), 1013, 'stream_too_slow'],
  [bye('session_closed'), 1008, 'session_closed'],
  [bye('revoked'), 1008, 'revoked'],
  [output({ first: 3, pieces: texts('after a hole') }), 1006, 'stream_lost'],
]) {
  test(`a WebSocket closes with ${code} like a real one, at ${error ?? 'a clean end'}`, async t => {
    const { server, real } = await connectReal(t)
    server.on('connection', (peer, { socket }) => {
      peer.send('last')
      if (code === 1006) socket.end('no frame')
      else peer.close(code)
    })
    const want = await observe(real)
    const observed = observe(session.webSocket('talk'))
    ;(await serve()).send(output({ first: 1, pieces: texts('last') }), frame)
    const got = await settled(observed)
    assert.deepEqual([got.events, got.code, got.error?.code], [want.events, want.code, error])
  })
}

test('a WebSocket that is refused has the events of a real one', async t => {
  const { real } = await connectReal(t, { verifyClient: () => false })
  const want = await observe(real)
  const observed = observe(session.webSocket('talk'))
  ;(await accept(ATTACH)).end(bye('too_many'))
  const got = await settled(observed)
  assert.deepEqual([got.events, got.code], [want.events, want.code])
})

test('a WebSocket that the page closes has the events of a real one', async t => {
  const closeEarly = ws => ws.close()
  const closeWhenOpen = ws => ws.addEventListener('open', () => ws.close(4000))
  for (const close of [closeEarly, closeWhenOpen]) {
    const { real } = await connectReal(t)
    const wanted = observe(real)
    close(real)
    const want = await wanted
    const ws = session.webSocket('talk')
    const observed = observe(ws)
    close(ws)
    if (close === closeWhenOpen)
      (await serve()).send(output({ end: endOf(CANCELLED, 'cancelled', '', 4000), released: true }))
    const got = await settled(observed)
    assert.deepEqual([got.events, got.code], [want.events, want.code])
  }
})
