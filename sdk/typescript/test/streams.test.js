// Streams in handlers and tasks, against a scripted node.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AppError, defineSession, list, shape, task } from 'baton-sdk'
import { z } from 'zod'
import { connectApp } from './peer.js'

const entry = (id, fields) => ({ id, name: 'talk', member: 'ada', tab: '~1', sent: 0, backlog: 0, ...fields })

/** Runs a hook of the stream `a`, and returns the result without its type and id. */
async function hook(peer, kind, input, fields = {}) {
  const { stream = entry('a'), ...rest } = fields
  const streams = kind === 'open' || stream.end ? [] : [stream]
  const run = { kind: `stream_${kind}`, input, stream, streams, state: {}, next: 'v2', ...rest }
  const { type, id, ...result } = await peer.exchange('talk', run)
  return result
}

/** Connects an app whose call `act` runs any function, with the streams `a` and `b` open. */
async function connectActor(t, more) {
  let action
  const { peer } = await connectApp(
    t,
    defineSession({ ttlSeconds: 3600, streams: { talk: {} }, calls: { act: tx => action(tx) }, ...more }),
  )
  return (handler, streams = [entry('a'), entry('b')]) => {
    action = handler
    return peer.exchange('act', { state: {}, streams })
  }
}

test('hooks get their stream, and their effects share the result', async t => {
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      state: { billed: [] },
      streams: {
        talk: {
          open(tx, s, argument) {
            s.data = { words: argument }
            s.send([s.id, s.name, s.member, s.tab, tx.streams.length, tx.stream(s.id) === s, tx.member.tab])
          },
          message(tx, s, message) {
            s.data.words++
            s.send(message)
            s.send(s.sent)
          },
          close(tx, s, end) {
            tx.state.billed.push(s.sent, s.data.words++, end, tx.stream(s.id) ?? null)
            assert.throws(() => s.send('late'), { code: 'stream_ended' })
          },
        },
      },
    }),
  )
  assert.deepEqual(peer.hello.types.s.streams, { talk: {} })
  assert.deepEqual((await hook(peer, 'open', 3, { member: 'ada', tab: '~1' })).streams, [
    { op: 'send', id: 'a', value: ['a', 'talk', { id: 'ada', identity: 'ada' }, '~1', 1, true, '~1'] },
    { op: 'data', id: 'a', value: { words: 3 } },
  ])
  const stream = entry('a', { data: { words: 3 }, sent: 7 })
  for (const [format, field, input] of [
    [undefined, 'value', { n: 1 }],
    [undefined, 'value', null],
    ['text', 'text', '"ü'],
    ['text', 'text', ''],
    ['bytes', 'bytes', 'AP8='],
    ['bytes', 'bytes', ''],
  ]) {
    assert.deepEqual((await hook(peer, 'message', input, { stream, format })).streams, [
      { op: 'send', id: 'a', [field]: input },
      { op: 'send', id: 'a', value: 8 },
      { op: 'data', id: 'a', value: { words: 4 } },
    ])
  }
  assert.deepEqual(await hook(peer, 'end', null), {})
  const end = { reason: 'cancelled', status: 4000 }
  assert.deepEqual(await hook(peer, 'close', null, { stream: { ...stream, end } }), {
    put: { billed: [7, 3, end, null] },
  })
})

test('schemas check the argument and the messages', async t => {
  const talk = {
    argument: z.number().default(5),
    incoming: z.string().trim(),
    open: (tx, s, n) => s.send(n),
    message: (tx, s, text) => s.send(text),
  }
  const { peer } = await connectApp(t, defineSession({ ttlSeconds: 3600, streams: { talk, mute: {} } }))
  assert.equal((await hook(peer, 'open', null)).streams[0].value, 5)
  assert.match((await hook(peer, 'open', 'x')).error.message, /^argument: /)
  assert.equal((await hook(peer, 'message', ' a ', { format: 'text' })).streams[0].text, 'a')
  const { error } = await hook(peer, 'message', 1)
  assert.equal(error.code, 'bad_payload')
  assert.match(error.message, /^message: /)
  const mute = await hook(peer, 'message', 1, { name: 'mute', stream: entry('a', { name: 'mute' }) })
  assert.match(mute.error.message, /takes no messages/)
})

test('a definition is checked', () => {
  for (const [talk, problem] of [
    [() => {}, /not an object/],
    [{ onMessage() {} }, /onMessage of the stream "talk" is unknown/],
    [{ open: 1 }, /not a function/],
    [{ data: { words: 0 } }, /shape\(\)/],
    [{ inMemory: true, data: shape() }, /needs memory/],
  ]) {
    assert.throws(() => defineSession({ ttlSeconds: 3600, streams: { talk } }), problem)
  }
  const unsaved = { memory: () => ({}), streams: { talk: { inMemory: true } } }
  assert.throws(() => defineSession(unsaved), /needs saveMemory.*empty function/)
})

test('a broadcast carries each payload once', async t => {
  const act = await connectActor(t)
  const { streams } = await act(tx => {
    for (const s of tx.streams) {
      s.send('1')
      s.send(1)
      s.send(Uint8Array.of(0, 1, 2).subarray(1))
    }
  })
  assert.deepEqual(streams, [
    { op: 'send', id: 'a', text: '1' },
    { op: 'send', id: 'a', value: 1 },
    { op: 'send', id: 'a', bytes: 'AQI=' },
    ...[0, 1, 2].map(same => ({ op: 'send', id: 'b', same })),
  ])
})

test('a stream that the handler has closed takes nothing more but its data', async t => {
  const act = await connectActor(t)
  const { streams, reply } = await act(tx => {
    const [a, b] = tx.streams
    a.close(4000, 'bye')
    a.fail(new Error('too late'))
    a.data = 1
    assert.throws(() => a.send(1), { code: 'stream_ended' })
    b.fail({ code: 'no_credit', message: 'pay' })
    return [tx.streams.length, tx.stream('a') ?? null, tx.stream('unknown') ?? null]
  })
  assert.deepEqual(reply, [0, null, null])
  assert.deepEqual(streams, [
    { op: 'data', id: 'a', value: 1 },
    { op: 'close', id: 'a', status: 4000, text: 'bye' },
    { op: 'close', id: 'b', error: { code: 'no_credit', message: 'pay' } },
  ])
  assert.equal((await act(tx => tx.stream('a').data.n, [entry('a', { data: { n: -0 } })])).streams, undefined)
})

test('what a stream cannot carry is refused in the handler', async t => {
  const act = await connectActor(t)
  const mib = 'x'.repeat(1 << 20)
  const many = Array.from({ length: 17 }, (_, i) => entry(`s${i}`))
  for (const [action, problem] of [
    [s => s.send(undefined), /undefined/],
    [s => s.send({ at: new Date() }), /a Date/],
    [s => s.send('\ud800'), /surrogate/],
    [s => [1, 2, 3].forEach(n => s.send(mib + n)), /3 MiB/],
    [(_, tx) => tx.streams.forEach(s => s.send(mib)), /16 MiB/],
    [s => Array.from({ length: 4097 }, () => s.send(1)), /at most 4096 messages/],
    [s => void (s.data = 'x'.repeat(4095)), /exceeds 4096 bytes/],
    [s => void (s.data = new Map()), /a Map/],
    [s => s.close(1006), /invalid status/],
    [s => s.close(1000, 'ü'.repeat(129)), /256 bytes/],
    [s => s.fail('no'), /needs an Error/],
    [s => s.later(), /only the hook message/],
    [s => s.socket, /add inMemory/],
  ]) {
    const { error } = await act(tx => action(tx.streams[0], tx), many)
    assert.equal(error?.code, 'bad_payload', String(action))
    assert.match(error.message, problem)
  }
  let kept
  await act(tx => void ([kept] = tx.streams))
  assert.throws(() => kept.send(1), /after its handler had returned/)
})

test('later drops the effects of the run, and leaves the memory alone', async t => {
  let builds = 0
  const message = (tx, s, order) => {
    tx.state.n++
    s.send(tx.state.n)
    for (const step of order) step === 'later' ? s.later() : step === 'peek' ? tx.peekMemory() : tx.memory
  }
  const { peer } = await connectApp(
    t,
    defineSession({ ttlSeconds: 3600, state: { n: 0 }, memory: () => ++builds, streams: { talk: { message } } }),
  )
  assert.deepEqual(await hook(peer, 'message', ['peek', 'later']), { later: true })
  assert.equal((await peer.exchange('talk', { version: 'v2' })).type, 'miss', 'the dropped state is not cached')
  assert.match((await hook(peer, 'message', ['later', 'change'])).error.message, /cannot change after later/)
  assert.deepEqual((await hook(peer, 'message', ['peek'])).put, { n: 1 })
  assert.equal(builds, 1)
  assert.match((await hook(peer, 'message', ['change', 'later'])).error.message, /peekMemory/)
})

test('onFailure gets the arguments of a close hook that has failed', async t => {
  const { peer } = await connectApp(
    t,
    defineSession({ ttlSeconds: 3600, streams: { talk: {} }, onFailure: (tx, failure) => tx.push('failure', failure) }),
  )
  const end = { reason: 'lost' }
  const error = { code: 'handler_error', message: 'broken' }
  const stream = entry('a', { data: 1, sent: 2, end })
  const { pushes } = await peer.exchange('talk', { kind: 'failure', key: 'a', state: {}, stream, error })
  assert.deepEqual(pushes[0].value, {
    kind: 'stream',
    name: 'talk',
    key: 'a',
    error,
    stream: { id: 'a', name: 'talk', member: { id: 'ada', identity: 'ada' }, tab: '~1', data: 1, sent: 2 },
    end,
  })
})

test('a task sends one message at a time, each with its checkpoint', async t => {
  const write = task(async t => {
    const s = t.stream('a')
    assert.throws(() => s.send('no checkpoint'), /needs a checkpoint/)
    assert.throws(() => s.send(new Uint8Array(1_024_001), 0), { code: 'value_too_large' })
    void s.send('one', 1)
    await s.send({ n: 2 }, null)
  })
  const { peer } = await connectApp(t, defineSession({ ttlSeconds: 3600, tasks: { write } }))
  peer.send({ type: 'task', id: 1, session: 's:1', name: 'write', attempt: 1 })
  assert.deepEqual(await peer.receiveBatch(), [{ type: 'send', id: 1, stream: 'a', text: 'one', checkpoint: 1 }])
  peer.send({ type: 'ack', id: 1 })
  assert.deepEqual(await peer.receive(), { type: 'send', id: 1, stream: 'a', value: { n: 2 }, checkpoint: null })
  peer.send({ type: 'ack', id: 1, error: { code: 'stream_ended', message: 'closed' } })
  assert.equal((await peer.receive()).error.code, 'stream_ended')
})

/** A node that hosts a room whose streams have sockets. It commits each result, unless a test says otherwise. */
class SocketNode {
  /** The open streams, and what was committed for each. */
  open = new Map()
  committed = new Map()
  version = 'v0'
  #labels = 0

  static async start(t, more, options) {
    const node = new SocketNode()
    const type = defineSession({
      ttlSeconds: 3600,
      state: { saves: 0, edits: [] },
      memory: () => (node.sockets = new Map()),
      saveMemory() {},
      streams: {
        talk: {
          inMemory: true,
          open: (tx, s) => tx.memory.set(s.id, s.socket),
          message: (tx, s) => node.action(tx, s),
          close: (tx, s) => tx.push('closed', [s.socket === tx.memory.get(s.id), s.socket.readyState]),
        },
      },
      calls: { act: tx => node.action(tx) },
      ...more,
    })
    node.peer = (await connectApp(t, type, options)).peer
    node.peer.send({ type: 'room', id: 1e6, session: 's:1', epoch: '1' })
    for (const id of ['a', 'b']) await node.run('stream_open', 'talk', { stream: entry(id) })
    return node
  }

  /** Runs a handler, and commits its result. */
  async run(kind, name, fields, isDropped = false) {
    const next = `v${++this.#labels}`
    const run = { kind, epoch: '1', state: {}, version: this.version, next, request: next, ...fields }
    this.peer.send(this.peer.run(name, { ...run, streams: [...this.open.values()] }))
    let result
    while ((result = await this.peer.receive()).type === 'call') this.hasCall = true
    if (result.error || isDropped) return result
    if (result.advance) this.version = next
    if (kind === 'stream_open') this.open.set(fields.stream.id, { ...fields.stream, in_memory: true })
    for (const operation of result.streams ?? []) {
      const { id, op, same, part } = operation
      assert.ok(this.open.has(id))
      this.committed.set(id, [...(this.committed.get(id) ?? []), { ...(result.streams[same] ?? operation), id, part }])
      if (op === 'close') this.open.delete(id)
    }
    return result
  }

  act(action, isDropped) {
    this.action = action
    return this.run('call', 'act', {}, isDropped)
  }

  /** Waits for the room's next call, and runs it. */
  async serveCall(isDropped = false) {
    if (!this.hasCall) assert.equal((await this.peer.receive()).kind, 'load')
    this.hasCall = false
    const result = await this.run('load', 'memory', {}, isDropped)
    this.peer.send({ type: 'reply', id: 1e6, ...(isDropped && { error: { code: 'unavailable', message: '' } }) })
    return result
  }

  /** Returns the whole messages that were committed for a stream. */
  messagesOf(id) {
    const messages = []
    let parts = []
    for (const { op, text, bytes, value, part } of this.committed.get(id) ?? []) {
      if (op !== 'send') continue
      parts.push(text ?? value ?? Buffer.from(bytes, 'base64'))
      if (part === 'more') continue
      assert.equal(part, parts.length > 1 ? 'last' : undefined)
      assert.doesNotMatch(parts.filter(part => typeof part === 'string').join(' '), /\p{Surrogate}/u)
      messages.push(parts.length === 1 ? parts[0] : text ? parts.join('') : Buffer.concat(parts))
      parts = []
    }
    return messages
  }
}

const lost = id => ({ op: 'close', id, lost: true, status: 1012, text: "the session's memory was built again" })

test('a socket has one queue, which commits with the handler or through the room', async t => {
  const node = await SocketNode.start(t)
  const socket = node.sockets.get('a')
  assert.equal(node.peer.hello.types.s.memory, 'live')
  assert.deepEqual(node.peer.hello.types.s.streams, { talk: { in_memory: true } })
  const { streams } = await node.act(tx => {
    socket.send('one')
    tx.stream('a').send({ n: 2 })
    socket.send('three')
    node.sockets.get('b').send('three')
    assert.equal(tx.stream('a').sent, 3)
  })
  assert.equal(streams.filter(operation => 'same' in operation).length, 1)
  const bytes = Buffer.from('four')
  socket.send(bytes)
  bytes.fill(0)
  socket.close(4099, 'bye')
  socket.send('dropped')
  assert.deepEqual([socket.readyState, socket.bufferedAmount], [2, 4])
  assert.equal((await node.act(() => {})).streams, undefined, 'a handler that leaves the memory alone takes nothing')
  await node.serveCall()
  assert.deepEqual(node.messagesOf('a'), ['one', { n: 2 }, 'three', Buffer.from('four')])
  assert.equal(node.committed.get('a').at(-1).status, 4099)
  const closed = await node.run('stream_close', 'talk', { stream: entry('a', { end: { reason: 'done' } }) })
  assert.deepEqual(closed.pushes[0].value, [true, 3])
})

test('a long message goes in parts, and a stream with a backlog delays no other', async t => {
  const node = await SocketNode.start(t)
  const messages = ['x' + '😀\n'.repeat(700_000), Buffer.alloc(1_500_000, 7), 'last']
  node.open.get('a').backlog = (1 << 20) + 1
  for (const socket of node.sockets.values()) for (const message of messages) socket.send(message)
  for (const id of ['b', 'a']) {
    assert.equal(node.committed.get(id), undefined)
    node.open.get(id).backlog = 0
    while (node.sockets.get(id).bufferedAmount > 0)
      assert.ok(Buffer.byteLength(JSON.stringify(await node.serveCall())) < 3 << 20)
    assert.deepEqual(node.messagesOf(id), messages)
  }
})

test('a queue that overflows closes its stream', async t => {
  const node = await SocketNode.start(t)
  for (let i = 0; i < 33; i++) node.sockets.get('a').send('x'.repeat(1 << 20))
  const { streams } = await node.serveCall()
  assert.deepEqual(
    streams.map(({ op, id, error }) => [op, id, error.code]),
    [['close', 'a', 'stream_too_slow']],
  )

  const small = await SocketNode.start(t, {}, { memoryBytes: 1 << 20 })
  small.sockets.get('a').send('x'.repeat(700_000))
  small.sockets.get('b').send('y'.repeat(400_000))
  await small.serveCall()
  assert.deepEqual([[...small.open.keys()], small.messagesOf('a'), small.messagesOf('b').length], [['b'], [], 1])
})

test('the streams of a memory that is dropped close as lost, although nothing else happens', async t => {
  const faults = {
    'a dropped result': async (node, socket) => {
      socket.send('dropped')
      await node.serveCall(true)
      socket.send('after the hole')
    },
    'a handler that fails': (node, socket) =>
      node.act(tx => {
        tx.memory
        socket.send('of a failed handler')
        throw new AppError('no')
      }),
  }
  for (const [name, fault] of Object.entries(faults)) {
    const node = await SocketNode.start(t)
    const socket = node.sockets.get('a')
    await fault(node, socket)
    assert.deepEqual((await node.serveCall()).streams, [lost('a'), lost('b')], name)
    assert.equal(socket.readyState, 3)
    const closed = await node.run('stream_close', 'talk', { stream: entry('a', { end: { reason: 'lost' } }) })
    assert.deepEqual(closed.pushes[0].value, [false, 3])
  }
})

test('streams close if the state has an unknown version, although nothing else happens', async t => {
  const node = await SocketNode.start(t)
  node.peer.send({ type: 'update', id: 1e6, version: (node.version = 'elsewhere') })
  assert.deepEqual((await node.serveCall()).streams, [lost('a'), lost('b')])
  assert.equal(node.sockets.get('a').readyState, 3)
})

test('each run that commits the output of a socket saves the memory once', async t => {
  let saves = 0
  const node = await SocketNode.start(t, { saveMemory: tx => void (tx.state.saves = ++saves) })
  const send = () => node.sockets.get('a').send('ack')
  const runs = {
    hook() {
      node.action = (tx, s) => s.socket.send('ack')
      return node.run('stream_message', 'talk', { stream: node.open.get('a') })
    },
    call: () => node.act(tx => tx.memory.get('a').send('ack')),
    room: () => (send(), node.serveCall()),
    save: () => (send(), node.run('save', 'saveMemory')),
  }
  for (const [name, run] of Object.entries(runs)) {
    saves = 0
    const { put, streams } = await run()
    assert.deepEqual([put, streams], [{ saves: 1 }, [{ op: 'send', id: 'a', text: 'ack' }]], name)
  }
  node.open.get('a').backlog = 2 << 20
  send()
  assert.equal((await node.run('load', 'memory')).put, undefined, 'a run that only holds output back saves nothing')
})

test('a message that reaches the memory is saved, although the library does not answer', async t => {
  const node = await SocketNode.start(t, { saveMemory: tx => void (tx.state.saves = 1) })
  node.action = tx => void tx.memory
  const { put } = await node.run('stream_message', 'talk', { stream: node.open.get('a') })
  assert.deepEqual(put, { saves: 1 })
})

test('what a socket queues during a save waits for the next save', async t => {
  const edits = []
  const edit = text => {
    edits.push(text)
    node.sockets.get('a').send(text)
  }
  const node = await SocketNode.start(t, {
    async saveMemory(tx) {
      tx.state.edits = [...edits]
      await null
      if (edits.length !== 1) return
      edit('second')
      for (const socket of node.sockets.values()) socket.close()
    },
  })
  edit('first')
  assert.deepEqual([(await node.serveCall()).put.edits, node.messagesOf('a')], [['first'], ['first']])
  assert.equal(node.open.size, 2)
  assert.deepEqual([(await node.serveCall()).put.edits, node.messagesOf('a')], [edits, ['first', 'second']])
  assert.equal(node.open.size, 0)
})

test('a save that fails commits no output, and closes the streams as lost', async t => {
  for (const fail of [() => assert.fail('full'), async () => assert.fail('full')]) {
    let isFull = false
    const node = await SocketNode.start(t, { saveMemory: () => isFull && fail() })
    isFull = true
    node.sockets.get('a').send('ack')
    assert.ok((await node.serveCall()).error)
    await node.serveCall()
    assert.deepEqual([node.open.size, node.messagesOf('a')], [0, []])
    assert.equal(node.committed.get('a')[0].lost, true)
  }
})

test('output commits even if each save fills its result', async t => {
  const saveMemory = tx => Array.from({ length: 2000 }, () => tx.notes.append(0))
  const node = await SocketNode.start(t, { collections: { notes: list() }, saveMemory })
  node.sockets.get('a').send('ack')
  await node.serveCall()
  assert.deepEqual(node.messagesOf('a'), ['ack'])
})

test('a stream that has gained or lost inMemory closes as lost, and only its close hook runs', async t => {
  const never = () => assert.fail('the hook has run')
  const talk = { message: never, end: never, close: (tx, s) => tx.push('closed', s.socket.readyState) }
  const streams = [{ ...lost('a'), text: "the stream's definition has changed" }]
  for (const [stream, definition] of [
    [entry('a', { in_memory: true }), { streams: { talk } }],
    [entry('a'), { memory: () => ({}), saveMemory() {}, streams: { talk: { ...talk, inMemory: true } } }],
  ]) {
    const { peer } = await connectApp(t, defineSession({ ttlSeconds: 3600, ...definition }))
    for (const kind of ['message', 'end']) assert.deepEqual(await hook(peer, kind, null, { stream }), { streams })
    const closed = await hook(peer, 'close', null, { stream: { ...stream, end: { reason: 'lost' } } })
    assert.equal(closed.pushes[0].value, 3)
  }
  const act = await connectActor(t, { streams: {} })
  const result = await act(tx => tx.streams.length, [entry('a', { in_memory: true })])
  assert.deepEqual([result.reply, result.streams], [0, streams])
})

test('a message for a socket that the memory lacks does not reach the hook', async t => {
  const node = await SocketNode.start(t)
  node.action = () => assert.fail('the hook has run')
  const { streams } = await node.run('stream_message', 'talk', { stream: node.open.get('a'), epoch: '2' })
  assert.deepEqual(streams, [lost('a'), lost('b')])
})

test('streams close if the room cannot tell whether their output was committed', async t => {
  const node = await SocketNode.start(t)
  const { sockets } = node
  await node.act(tx => tx.stream('a').send('perhaps dropped'), true)
  node.version = 'renamed'
  assert.equal((await node.act(tx => tx.streams.length)).reply, 0)
  assert.deepEqual((await node.serveCall()).streams, [lost('a'), lost('b')])
  assert.equal(node.sockets, sockets, 'the memory stays')
})

test('a stream closes as lost if its clean end may have been dropped', async t => {
  const node = await SocketNode.start(t)
  await node.act(tx => tx.stream('a').close(), true)
  node.version = 'renamed'
  assert.deepEqual((await node.act(() => {})).streams, [lost('a')])
})

test('a handler that writes much leaves the queues to the room', async t => {
  const node = await SocketNode.start(t, { collections: { notes: list() } })
  for (const notes of [Array(4000).fill(0), Array(3).fill('x'.repeat(900_000))]) {
    const { streams } = await node.act(tx => {
      for (const note of notes) tx.notes.append(note)
      tx.stream('a').send('later')
    })
    assert.equal(streams, undefined)
    assert.deepEqual((await node.serveCall()).streams, [{ op: 'send', id: 'a', text: 'later' }])
  }
})

test('a refused stream costs no memory', async t => {
  const talk = { inMemory: true, open: (tx, s, isRefused) => (isRefused ? assert.fail('refused') : undefined) }
  const node = await SocketNode.start(t, { streams: { talk } })
  assert.ok((await node.run('stream_open', 'talk', { stream: entry('c'), input: true })).error)
  assert.equal((await node.act(tx => tx.streams.length)).reply, 2)
})
