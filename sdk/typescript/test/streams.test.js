// Streams in handlers and tasks, against a scripted node.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AppError, defineSession, task } from 'baton-sdk'
import { z } from 'zod'
import { connectApp } from './peer.js'

const entry = (id, fields) => ({ id, name: 'talk', member: 'ada', tab: '~1', sent: 0, ...fields })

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
  ]) {
    assert.throws(() => defineSession({ ttlSeconds: 3600, streams: { talk } }), problem)
  }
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

test('a message that reaches the memory commits with its save, or not at all', async t => {
  const type = defineSession({
    ttlSeconds: 3600,
    state: { edits: [] },
    memory: view => [...view.state.edits],
    saveMemory(tx) {
      if (tx.memory.includes('too much')) throw new AppError('full')
      tx.state.edits = [...tx.memory]
    },
    streams: { talk: { message: (tx, s, edit) => s.send(tx.memory.push(edit)) } },
  })
  const { peer } = await connectApp(t, type)
  const failed = await hook(peer, 'message', 'too much')
  assert.deepEqual([failed.error.code, failed.streams], ['full', undefined])
  const { put, streams } = await hook(peer, 'message', 'one')
  assert.deepEqual([put, streams], [{ edits: ['one'] }, [{ op: 'send', id: 'a', value: 1 }]])
  assert.equal(peer.hello.types.s.memory, 'live')
})
