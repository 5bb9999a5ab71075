import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { defineSession, serve, task } from 'baton-sdk'
import { StateCache } from '../dist/cache.js'
import { connectApp, gate, listen, startApp } from './peer.js'

const read = { kind: 'query' }
const all = view => view.state

test('a handler that throws leaves no change in the cache', async t => {
  const { peer, lines } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      state: { items: [] },
      calls: {
        async fail(tx) {
          tx.state.items.push('lost')
          throw Object.assign(new Error('broken', { cause: 'password' }), { detail: 'password' })
        },
      },
      queries: { all },
    }),
  )
  assert.deepEqual(await peer.exchange('fail', { state: { items: ['a'] }, next: 'v2' }), {
    type: 'result',
    id: 1,
    error: { code: 'handler_error', message: 'broken' },
  })
  assert.deepEqual((await peer.exchange('all', read)).reply, { items: ['a'] })
  assert.equal((await peer.exchange('all', { ...read, version: 'v2' })).type, 'miss')
  assert.match(lines.at(-1), /call fail of "s:1" threw: Error: broken/)
})

test('overlapping runs have their own copies of the state', async t => {
  const slow = gate()
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      state: { items: [] },
      calls: {
        async add(tx, item) {
          tx.state.items.push(item)
          if (item === 'slow') await slow
        },
      },
      queries: { all },
    }),
  )
  peer.send(peer.run('add', { input: 'slow', state: { items: ['a'] }, next: 'v2' }))
  assert.deepEqual((await peer.exchange('add', { input: 'fast', next: 'v3' })).put, { items: ['a', 'fast'] })
  slow.open()
  assert.deepEqual((await peer.receive()).put, { items: ['a', 'slow'] })
  for (const [version, items] of [
    ['v1', ['a']],
    ['v2', ['a', 'slow']],
    ['v3', ['a', 'fast']],
  ]) {
    assert.deepEqual((await peer.exchange('all', { ...read, version })).reply, { items })
  }
})

test('the cache holds the values of put, and a kept tx cannot change them', async t => {
  let kept
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      state: { items: [] },
      calls: {
        add(tx) {
          ;(kept = tx).state.items.push('text')
        },
      },
      queries: { types: view => view.state.items.map(item => typeof item) },
    }),
  )
  await peer.exchange('add', { state: {}, next: 'v2' })
  kept.state.items.push(1)
  for (const use of [
    () => kept.push('late'),
    () => kept.destroy(),
    () => {
      kept.state.items = []
    },
  ])
    assert.throws(use, /after its handler had returned/)
  assert.deepEqual((await peer.exchange('types', { ...read, version: 'v2' })).reply, ['string'])
})

test('only changed fields are written', async t => {
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      state: { a: 0, b: [], c: 0, d: 0 },
      calls: {
        change({ state }) {
          state.a = state.a
          state.c = state.b.length
        },
      },
    }),
  )
  assert.deepEqual(await peer.exchange('change', { state: { a: 1, unknown: 1 }, next: 'v2' }), {
    type: 'result',
    id: 1,
    put: { c: 0 },
  })
})

test('__proto__ is an ordinary name', async t => {
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      state: { ['__proto__']: { n: 0 } },
      calls: { ['__proto__']: tx => ++tx.state['__proto__'].n },
    }),
  )
  assert.deepEqual(Object.keys(peer.hello.types.s.calls), ['__proto__'])
  const { put } = await peer.exchange('__proto__', { state: { ['__proto__']: { n: 4 } }, next: 'v2' })
  assert.deepEqual(Object.entries(put), [['__proto__', { n: 5 }]])
  assert.equal((await peer.exchange('constructor')).error.code, 'handler_error')
  assert.equal({}.n, undefined)
})

test('large results are split into batches, or refused', async t => {
  const { peer } = await connectApp(t, defineSession({ ttlSeconds: 3600, calls: { text: (_, n) => '€'.repeat(n) } }))
  peer.send(...[1, 1, 2e6, 2e6, 3e6].map(input => peer.run('text', { input, state: {} })))
  for (const ids of [[1, 2], [3], [4]])
    assert.deepEqual(
      (await peer.receiveBatch()).map(result => result.id),
      ids,
    )
  assert.match((await peer.receive()).error.message, /exceed 8388608 bytes/)
})

test('isolated runs execute one at a time, after `started`, and a cancelled run makes way', async t => {
  const began = [],
    first = gate()
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      calls: {
        hang: () =>
          new Promise(() => {
            began.push('hang')
            first.open()
          }),
        quick: () => {
          began.push('quick')
        },
        other: () => 'other',
      },
    }),
  )
  peer.send(peer.run('hang', { state: {}, isolate: true }), peer.run('quick', { isolate: true }))
  assert.deepEqual(await peer.receive(), { type: 'started', id: 1 })
  await first
  assert.equal((await peer.exchange('other')).reply, 'other')
  assert.deepEqual(began, ['hang'])
  peer.send({ type: 'cancel', id: 1 })
  assert.deepEqual(
    [await peer.receive(), await peer.receive()],
    [
      { type: 'started', id: 2 },
      { type: 'result', id: 2 },
    ],
  )
})

test('an isolated task runs without other suspect tasks', async t => {
  const end = gate()
  const { peer } = await connectApp(
    t,
    defineSession({ ttlSeconds: 3600, tasks: { wait: task(() => end), quick: task(() => 1) } }),
  )
  const start = (id, name, fields) => {
    peer.send({ type: 'task', id, session: 's:1', name, attempt: 2, ...fields })
    return peer.receive()
  }
  const suspect = { suspect: true },
    isolated = { suspect: true, isolate: true }
  assert.deepEqual(await start(1, 'wait', isolated), { type: 'started', id: 1 })
  assert.deepEqual(await start(2, 'quick', suspect), { type: 'busy', id: 2 })
  assert.deepEqual(await start(3, 'quick', isolated), { type: 'busy', id: 3 })
  assert.deepEqual(await start(4, 'quick'), { type: 'result', id: 4, reply: 1 })
  end.open()
  assert.equal((await peer.receive()).id, 1)
  assert.deepEqual(await start(5, 'quick', suspect), { type: 'result', id: 5, reply: 1 })
})

test('a lost connection aborts its runs, and the app reconnects with its cache', async t => {
  const waiting = gate(),
    aborted = gate()
  const { node, peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      state: { n: 0 },
      calls: {
        wait: tx =>
          new Promise(() => {
            tx.signal.onabort = aborted.open
            waiting.open()
          }),
      },
      queries: { all },
    }),
  )
  peer.send({ type: 'unknown' }, peer.run('wait', { state: { n: 3 } }))
  await waiting
  peer.socket.terminate()
  await aborted
  assert.deepEqual((await (await (await node.accept()).greet()).exchange('all', read)).reply, { n: 3 })
})

test('reports of a task wait for their acks, also if the task does not', async t => {
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      calls: { other: () => 1 },
      tasks: {
        count: task(t => {
          t.emit(1)
          t.emit(2)
        }),
      },
    }),
  )
  peer.send({ type: 'task', id: 100, session: 's:1', name: 'count', attempt: 1 })
  for (const value of [1, 2]) {
    assert.deepEqual(await peer.receive(), { type: 'emit', id: 100, value })
    assert.equal((await peer.exchange('other', { state: {} })).reply, 1)
    peer.send({ type: 'ack', id: 100 })
  }
  assert.deepEqual(await peer.receive(), { type: 'result', id: 100, reply: null })
})

test('a call of a task follows its outputs, and rejects with the error of the reply', async t => {
  const work = task(async t => {
    t.emit(1)
    return [await t.call('note', 'a'), await t.call('note', 'b').catch(e => e.code)]
  })
  const { peer } = await connectApp(t, defineSession({ ttlSeconds: 3600, calls: { note: () => {} }, tasks: { work } }))
  peer.send({ type: 'task', id: 100, session: 's:1', name: 'work', attempt: 1 })
  assert.equal((await peer.receive()).type, 'emit')
  peer.send({ type: 'ack', id: 100 })
  for (const [value, answer] of [
    ['a', { reply: 1 }],
    ['b', { error: { code: 'task_superseded', message: '' } }],
  ]) {
    assert.deepEqual(await peer.receive(), { type: 'call', id: 100, name: 'note', value })
    peer.send({ type: 'reply', id: 100, ...answer })
  }
  assert.deepEqual((await peer.receive()).reply, [1, 'task_superseded'])
})

test('a leaving app finishes its tasks', async t => {
  const finish = gate()
  const { peer, app } = await connectApp(
    t,
    defineSession({ ttlSeconds: 3600, calls: { other: () => 1 }, tasks: { slow: () => finish } }),
    { graceMs: 60_000 },
  )
  const closed = app.close()
  assert.deepEqual(await peer.receive(), { type: 'leaving' })
  peer.send({ type: 'task', id: 100, session: 's:1', name: 'slow', attempt: 1 }, { type: 'drained' })
  await peer.exchange('other', { state: {} })
  finish.open('done')
  assert.equal((await peer.receive()).reply, 'done')
  await closed
})

for (const [cause, cutOff] of Object.entries({
  'the node cancels it': ({ peer }) => peer.send({ type: 'cancel', id: 100 }),
  'the connection ends': ({ peer }) => peer.send({ type: 'error', code: 'shutting_down', message: '' }),
  'the grace period ends': ({ app }) => app.close(),
})) {
  test(`a task that returns when ${cause} has no result`, async t => {
    const started = gate()
    const returned = gate()
    const patient = async ({ signal }) => {
      started.open()
      await once(signal, 'abort')
      returned.open()
      return 'cut off'
    }
    const { peer, app } = await connectApp(t, defineSession({ ttlSeconds: 3600, tasks: { patient } }))
    const sent = []
    peer.socket.on('message', data => sent.push(...JSON.parse(data)))
    peer.send({ type: 'task', id: 100, session: 's:1', name: 'patient', attempt: 1 })
    await started
    cutOff({ peer, app })
    await returned
    await Promise.all([app.close(), peer.closed])
    assert.equal(
      sent.find(message => message.type === 'result'),
      undefined,
    )
  })
}

test('the app connects to the announced nodes, and once to a node with two addresses', async t => {
  const [a, b, alias] = [await listen(t), await listen(t), await listen(t)]
  startApp(t, { s: defineSession({ ttlSeconds: 3600 }) }, [a.url, alias.url])
  const first = await (
    await a.accept()
  ).greet('a', [
    { name: 'a', url: a.url },
    { name: 'b', url: b.url },
  ])
  assert.equal(first.request.headers.authorization, 'Bearer secret')
  assert.equal(first.socket.protocol, 'baton-app.1')
  await (await b.accept()).greet('b')
  assert.deepEqual(await (await (await alias.accept()).greet('a')).receive(), { type: 'leaving' })
})

test('an app that reaches a cluster and its restored copy serves only the copy', async t => {
  const [former, restored] = [await listen(t), await listen(t)]
  const { lines } = startApp(t, { s: defineSession({ ttlSeconds: 3600, calls: { one: () => 1 } }) }, [
    former.url,
    restored.url,
  ])
  const greetAsFormer = async () => (await former.accept()).greet('n1', [], { cluster: 'aa', epoch: '9' })
  const first = await greetAsFormer()
  await first.exchange('one', { state: {} })
  const peer = await (await restored.accept()).greet('n1', [], { cluster: 'bb', epoch: '1800000000000000' })
  await first.closed
  await (
    await greetAsFormer()
  ).closed
  assert.equal((await peer.exchange('one', { state: {} })).reply, 1)
  assert.equal(
    lines.filter(line => line.startsWith(`baton: refused by ${former.url}: its cluster was replaced`)).length,
    1,
  )
  peer.socket.terminate()
  await restored.accept()
  await (
    await greetAsFormer()
  ).closed
})

test('an app returns to a restored cluster that was away when its original came up', async t => {
  const [former, restored] = [await listen(t), await listen(t)]
  startApp(t, { s: defineSession({ ttlSeconds: 3600, calls: { one: () => 1 } }) }, [former.url, restored.url])
  const greetAsRestored = async () =>
    (await restored.accept()).greet('n1', [], { cluster: 'bb', epoch: '1800000000000000' })
  const before = await greetAsRestored()
  await before.exchange('one', { state: {} })
  before.socket.terminate()
  const starting = await restored.accept()
  const peer = await (await former.accept()).greet('n1', [], { cluster: 'aa', epoch: '9' })
  await peer.exchange('one', { state: {} })
  starting.socket.terminate()
  await greetAsRestored()
  await peer.closed
})

test('an app that was given an https URL connects to no announced http URL', async t => {
  const [a, plain, listed] = [await listen(t), await listen(t), await listen(t)]
  const { lines } = startApp(t, { s: defineSession({ ttlSeconds: 3600, calls: { one: () => 1 } }) }, [
    'https://127.0.0.1:1',
    a.url,
    listed.url,
  ])
  let exposed = false
  plain.accept().then(() => {
    exposed = true
  })
  const nodes = [
    { name: 'plain', url: plain.url },
    { name: 'listed', url: listed.url },
  ]
  const peer = await (await a.accept()).greet('a', nodes)
  peer.send({ type: 'nodes', cluster: 'c0', epoch: '1', self: 'a', nodes })
  await (await listed.accept()).greet('listed', nodes)
  await peer.exchange('one', { state: {} })
  assert.equal(exposed, false)
  assert.deepEqual(
    lines.filter(line => line.includes('not connecting')).map(line => line.split(',')[0]),
    [`baton: not connecting to plain at ${plain.url}`],
  )
})

test('a refusal is logged once, and retried', async t => {
  let refusals = 3
  const node = await listen(t, {
    verifyClient: (_, respond) => respond(refusals-- <= 0, 401, '{"code":"not_authorised","message":"unknown token"}'),
  })
  const { started, lines } = startApp(t, { s: defineSession({ ttlSeconds: 3600 }) }, node.url)
  await (await node.accept()).greet()
  await started
  assert.deepEqual(lines, [
    `baton: refused by ${node.url}: not_authorised: unknown token; retrying`,
    `baton: connected to n1 at ${node.url}, serving s`,
  ])
})

test('invalid arguments are refused', async () => {
  const s = defineSession({ ttlSeconds: 3600 }),
    options = { nodes: 'http://127.0.0.1:1', token: 'a' }
  await assert.rejects(serve({ s }, { ...options, nodes: '' }), /no nodes/)
  await assert.rejects(serve({ s }, { ...options, nodes: 'host:7400' }), /invalid node URL/)
  await assert.rejects(serve({ s }, { ...options, token: '' }), /no token/)
  await assert.rejects(serve({ s }, { ...options, token: undefined }), /no token: set token/)
  await assert.rejects(serve(s, options), /serve\(\{ cart \}\)/)
  await assert.rejects(serve({ 'a:b': s }, options), /invalid session type/)
  assert.throws(() => defineSession({ ttlSeconds: 3600, calls: { all }, queries: { all } }), /both a call and a query/)
  assert.throws(() => defineSession({ ttlSeconds: 3600, queries: { 'kv.get': all } }), /Baton's own/)
})

test('the cache is bounded in versions and bytes', () => {
  const cache = new StateCache(100_000),
    state = new Map([['key', 'x'.repeat(1000)]])
  for (const version of 'abcd') cache.set('s', version, state)
  assert.deepEqual(
    [...'abcd'].map(version => cache.get('s', version)),
    [undefined, state, state, state],
  )
  for (let i = 0; i < 1000; i++) {
    cache.set(`s${i}`, 'a', state)
    assert.ok(cache.bytes <= cache.maxBytes)
  }
  cache.set('huge', 'a', new Map([['key', 'x'.repeat(100_000)]]))
  assert.deepEqual(
    ['s0', 's999', 'huge'].map(session => cache.get(session, 'a')),
    [undefined, state, undefined],
  )
})

test('an integer that a handler in another language has stored is neither rounded nor overwritten', async t => {
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      state: { order: { id: 0, count: 0 } },
      calls: {
        count: tx => void tx.state.order.count++,
        convert: tx => void (tx.state.order.id = String(tx.state.order.id)),
      },
      queries: { id: view => String(view.state.order.id) },
    }),
  )
  const run = JSON.stringify([peer.run('id', { ...read, state: { order: { id: 'ID', count: 0 } } })])
  peer.socket.send(run.replace('"ID"', '9007199254740993'))
  assert.equal((await peer.receive()).reply, '9007199254740993')
  assert.match((await peer.exchange('count')).error.message, /is not JSON: it contains a BigInt/)
  assert.deepEqual((await peer.exchange('convert')).put, { order: { id: '9007199254740993', count: 0 } })
})
