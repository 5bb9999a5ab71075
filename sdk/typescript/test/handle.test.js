// What a page's handle keeps while its attachments come and go. page-histories.js has real nodes.
import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { readFileSync } from 'node:fs'
import { connect, Keys } from 'baton-sdk/client'
import { accept, ATTACH, DETACH, net, pass, REQUEST, settled, until } from './fake-nodes.js'

const SIGNAL = 14,
  SIGNALS_WANTED = 15
const { codes } = JSON.parse(readFileSync(new URL('../../../docs/protocol.json', import.meta.url)))
const attached = { 2: { 2: 5, 4: { 1: 'a' }, 30: '0-2a-7' } }
const bye = code => ({ 11: { 1: codes[code], 2: code } })
const reply = (seq, payload) => ({ 4: { 1: seq, 3: 5, 6: payload, 7: true } })
const push = (seq, payload) => ({ 5: { 1: seq, 2: 5, 3: payload } })
const signals = (...list) => ({ 15: { 1: 5, 2: list.map(([name, payload]) => ({ 1: name, 2: payload, 3: '~bob' })) } })
const tokenOf = channel => String(channel.first[60])
const hold = session => session.join({ wait: false })
const ignore = promise => promise.catch(() => {})
const refusal = (code, status = 401) => new Response(JSON.stringify({ code }), { status })

let client
const logIn = (credentials = 'ada') => (client = connect({ nodes: 'http://a:7400', credentials })).session('s')

beforeEach(() => net.reset())
afterEach(async () => {
  await settled(client.logOut())
  await pass(3000)
  assert.equal(net.open.length, 0)
})

async function admit() {
  const channel = await accept(ATTACH)
  channel.send(attached)
  return channel
}

async function admitReceiver() {
  const channel = await admit()
  await channel.receive(SIGNALS_WANTED)
  channel.send(signals())
  return channel
}

test('a function for credentials that does not deliver is called again', async () => {
  const failures = [
    () => {
      throw new Error('offline')
    },
    () => Promise.reject(),
    () => null,
    () => '',
    () => ({}),
    () => new Promise(() => {}),
  ]
  const session = logIn(() => (failures.shift() ?? (() => 'ada'))()),
    call = session.call('m', 1, { timeoutMs: 60_000 })
  await until(() => session.state.error?.code === 'no_credentials')
  const guest = await admit()
  guest.send(reply((await guest.receive(REQUEST))[1], '7'))
  assert.deepEqual([tokenOf(guest), await call], ['ada', 7])
})

test('a slow token is used when it comes', async () => {
  let asked = 0
  void hold(logIn(() => new Promise(resolve => setTimeout(resolve, 12_000, `token ${++asked}`))))
  assert.equal(tokenOf(await admit()), 'token 1')
})

test('expired tokens are renewed for ever, at a bounded rate, but a string is not', async () => {
  let asked = 0,
    isDone = false
  const session = logIn(() => `token ${++asked}`)
  void hold(session)
  const call = assert
    .rejects(session.call('m', 1, { timeoutMs: 60_000 }), { code: 'token_expired', retryable: true })
    .finally(() => {
      isDone = true
    })
  while (!isDone) (await accept(ATTACH)).end(bye('token_expired'))
  await call
  assert.ok(asked > 5 && asked < 40, `${asked} tokens`)
  await admit()
  await until(() => session.membership.isMember)

  client.logIn('fixed')
  const fixed = client.session('s').join()
  ;(await accept(ATTACH)).end(bye('token_expired'))
  await assert.rejects(fixed, { code: 'token_expired', retryable: false })
})

test('requests and event streams over HTTP renew their token too', async t => {
  const tokens = [
      () => {
        throw new Error('offline')
      },
      () => 'old',
      () => 'new',
    ],
    session = logIn(() => (tokens.length > 1 ? tokens.shift()() : 'new'))
  const events = () =>
    new Response('id: 1-2a-7\ndata: {"value":9007199254740993}\n\n', {
      headers: { 'content-type': 'text/event-stream' },
    })
  t.mock.method(globalThis, 'fetch', async (url, { headers }) =>
    headers.get('baton-credentials') === 'old'
      ? refusal('token_expired')
      : url.includes('/pushes')
        ? events()
        : new Response('7'),
  )
  assert.equal(await settled(session.call('m', 1, { idempotencyKey: 'k' })), 7)
  await pass(5)
  tokens.unshift(() => 'old')
  const pushes = session.pushes(),
    first = pushes.next()
  ;(await accept(ATTACH)).end(bye('connection_full'))
  assert.equal((await settled(first)).value.value, 9007199254740993n)
  await pushes.return()
})

test('a stream of pushes over HTTP opens on a slow line', async t => {
  t.mock.method(globalThis, 'fetch', async (_, { signal }) => {
    await new Promise((resolve, reject) => {
      setTimeout(resolve, 6000)
      signal.addEventListener('abort', () => reject(signal.reason))
    })
    return new Response('id: 1-2a-7\ndata: {"value":7}\n\n', { headers: { 'content-type': 'text/event-stream' } })
  })
  const pushes = logIn(() => 'token').pushes()
  const first = pushes.next()
  ;(await accept(ATTACH)).end(bye('connection_full'))
  assert.equal((await settled(first)).value.value, 7)
  await pushes.return()
})

test('a page asks for one token, and a later use asks again', async () => {
  let asked = 0
  const session = logIn(() => `token ${++asked}`),
    leave = await Promise.all([hold(session), hold(client.session('other'))])
  const guests = [await admit(), await admit()],
    stop = session.onPresence(() => {})
  assert.deepEqual([...guests, await admitReceiver()].map(tokenOf), ['token 1', 'token 1', 'token 1'])
  for (const undo of [...leave, stop]) undo()
  await pass(3000)
  void hold(session)
  assert.equal(tokenOf(await admit()), 'token 2')
})

test('a function that hides its parameter gets the id of each session', async () => {
  void hold(logIn((...args) => `for ${args[0]}`))
  void hold(client.session('other'))
  await admit()
  ;(await accept(ATTACH)).end(bye('token_wrong_session'))
  assert.equal(tokenOf(await admit()), 'for other')
})

test('calls, queries, signals and joins wait for the listeners that have begun', async t => {
  const fetch = t.mock.method(globalThis, 'fetch', async () => new Response('7'))
  for (const listen of [session => ignore(session.pushes().next()), session => session.onSignal('pong', () => {})]) {
    const session = logIn()
    void hold(session)
    const guest = await admit(),
      fetches = fetch.mock.callCount()
    listen(session)
    for (const request of [session.call('m'), session.query('q'), session.call('m', 1, { idempotencyKey: 'k' })])
      ignore(request)
    session.sendSignal('ping')
    void hold(client.session('s'))
    const listener = await accept(ATTACH)
    await pass(1000)
    assert.deepEqual([guest.frames, net.waiting, fetch.mock.callCount()], [[], [], fetches])
    listener.send(attached, signals())
    await admit()
    await pass(50)
    assert.deepEqual(
      [guest.frames.map(frame => frame.kind), fetch.mock.callCount()],
      [[REQUEST, REQUEST, SIGNAL], fetches + 1],
    )
    await settled(client.logOut())
  }
})

test('a page that leaves and returns at once sends only its new presence', async () => {
  const session = logIn()
  const leave = await hold(session)
  session.setPresence(1)
  const guest = await admit()
  await guest.receive(SIGNAL)
  const left = leave(),
    back = session.join()
  session.setPresence(undefined)
  session.onPresence(() => {})
  session.setPresence(2)
  await admitReceiver()
  await settled(Promise.all([left, back]))
  await pass(30_000)
  assert.deepEqual(
    guest.frames.map(frame => [frame.kind, String(frame[2])]),
    [[SIGNAL, '2']],
  )
})

test('each reason to be a member is undone by itself', async () => {
  const session = logIn(),
    first = await hold(session),
    second = await hold(session),
    guest = await admit()
  session.setPresence(1)
  first()
  await settled(first())
  session.setPresence(undefined)
  await pass(30_000)
  assert.deepEqual(
    guest.frames.splice(0).map(frame => frame.kind),
    [SIGNAL, SIGNAL],
  )
  void second()
  session.sendSignal('wave')
  await guest.receive(SIGNAL)
  for (let seq = 1; guest.frames[0]?.kind !== DETACH; seq++) {
    // queries do not keep it a member
    assert.ok(seq < 20)
    ignore(session.query('q'))
    await pass(1000)
    if (guest.frames[0]?.kind === REQUEST) guest.send(reply(guest.frames.shift()[1]))
  }
})

test('a viewer keeps its listeners, throws nothing, and joins when it is admitted again', async () => {
  let asked = 0
  const session = logIn(() => `token ${++asked}`),
    errors = []
  session.onerror = error => errors.push(error.code)
  session.onPresence(() => {})
  void hold(session)
  session.setPresence(1)
  const receiver = await admitReceiver()
  ;(await accept(ATTACH)).end(bye('permission_denied'))
  await until(() => session.membership.error)
  session.sendSignal('wave')
  ;(await accept(ATTACH)).end(bye('permission_denied'))
  await pass(30_000)
  assert.deepEqual(
    [session.state.is, errors, asked, net.waiting],
    ['live', ['permission_denied', 'permission_denied'], 1, []],
  )
  receiver.end(bye('retry'))
  await admitReceiver()
  assert.equal(String((await (await admit()).receive(SIGNAL))[2]), '1')
})

test('a member and a listener that find no place try again', async () => {
  const session = logIn()
  session.onerror = () => {}
  session.onPresence(() => {})
  void hold(session)
  session.setPresence(1)
  for (const code of ['quota_exceeded', 'too_many']) (await accept(ATTACH)).end(bye(code))
  await admitReceiver()
  await (await admit()).receive(SIGNAL)
})

test('a revocation ends all attachments, and only a join revives them', async () => {
  const session = logIn(() => 'ada')
  session.onPresence(() => {})
  void hold(session)
  session.setPresence(1)
  const receiver = await admitReceiver(),
    guest = await admit()
  guest.end(bye('revoked'))
  await until(() => receiver.isEnded || net.open.length === 0)
  session.setPresence(2)
  await pass(30_000)
  assert.deepEqual([session.state.error.code, net.waiting], ['revoked', []])
  ignore(session.join())
  await admitReceiver()
  assert.equal(String((await (await admit()).receive(SIGNAL))[2]), '2')
})

test('neither a handle nor its presence opens or joins the session', async () => {
  const session = logIn()
  session.setPresence(1)
  await pass(30_000)
  assert.deepEqual(net.sockets, [])
  const joined = session.join()
  const guest = await admit()
  await joined
  assert.deepEqual([guest.first[143], String((await guest.receive(SIGNAL))[2])], [undefined, '1'])
})

test('a join that is refused is not tried again, and a signal ends a join', async () => {
  const session = logIn()
  const refused = assert.rejects(session.join(), { code: 'application_error' })
  ;(await accept(ATTACH)).end(bye('application_error'))
  await refused
  await pass(30_000)
  assert.deepEqual(net.waiting, [])

  const left = new AbortController()
  const joined = session.join({ signal: left.signal })
  const guest = await admit()
  await joined
  left.abort()
  await guest.receive(DETACH)
})

test('after a logout nothing arrives, not even what was received', async () => {
  const session = logIn(),
    got = [],
    pushes = session.pushes(),
    first = pushes.next(),
    follower = await admit()
  session.onSignal('wave', value => got.push(value))
  const receiver = await admitReceiver(),
    call = session.call('m'),
    guest = await admit()
  await guest.receive(REQUEST)
  follower.send(push(1, '1'), push(2, '2'))
  await first
  receiver.send(signals(['wave', '1']))
  client.logIn('bob')
  guest.send(reply(1, '1'))
  await Promise.all(
    [call, pushes.next(), session.query('q'), session.join()].map(request =>
      assert.rejects(request, { code: 'logged_out' }),
    ),
  )
  session.setPresence(1)
  await guest.receive(DETACH)
  await pass(3000)
  assert.deepEqual([got, session.state.error.code, net.waiting], [[], 'logged_out', []])
  void hold(client.session('s'))
  assert.equal(tokenOf(await admit()), 'bob')
})

test('an integer that a number would round is a bigint', async () => {
  const session = logIn()
  void hold(session)
  const guest = await admit()
  for (const [text, want] of [
    ['9007199254740993', 9007199254740993n],
    ['{"a":[-9007199254740993,9007199254740992,1152921504606847000]}', { a: [-9007199254740993n, 2 ** 53, 2 ** 60] }],
    [
      '["\\" 9007199254740993",0.12345678901234567891,1e400,12345678901234567890.5]',
      ['" 9007199254740993', 0.12345678901234568, Infinity, 12345678901234567000],
    ],
  ]) {
    const call = session.call('m')
    guest.send(reply((await guest.receive(REQUEST))[1], text))
    assert.deepEqual(await call, want)
  }
  await assert.rejects(new Keys(session).incr('n', 2 ** 53), TypeError)
})

test('a client ends if its first two attaches are admitted as different users', async () => {
  const first = logIn(id => (id === 's' ? 'ada' : 'bob')),
    calls = [first.call('m'), client.session('t').call('m')]
  const channels = [await accept(ATTACH), await accept(ATTACH)]
  channels.forEach(channel => channel.send({ 2: { ...attached[2], 43: `tag of ${tokenOf(channel)}` } }))
  await Promise.all(calls.map(call => assert.rejects(call, { code: 'logged_out' })))
})
