import assert from 'node:assert/strict'
import { test } from 'node:test'
import { call, defineSession, task } from 'baton-sdk'
import { testSession } from 'baton-sdk/testing'
import { z } from 'zod'
import { counter } from './counter.js'
import { gate } from './peer.js'

test('calls commit together or not at all', async () => {
  const session = testSession(counter, { state: { count: 1 } })
  assert.deepEqual(await Promise.all([session.call('add', 1), session.call('add', 1)]), [2, 3])
  await assert.rejects(session.call('add', -4), { code: 'application_error', appCode: 'negative' })
  await assert.rejects(session.call('crash'), { code: 'handler_error', message: 'broken' })
  await assert.rejects(session.query('add', 1), { code: 'not_read_only' })
  assert.deepEqual(session.state, { count: 3 })
  assert.deepEqual(session.pushes, [{ topic: 'count', value: 2 }, { topic: 'count', value: 3 }])
  await session.call('close')
  await assert.rejects(session.query('get'), { code: 'unknown_session' })
})

test('alarms and tasks run when the test lets them', async () => {
  const session = testSession(counter)
  await session.call('start', 2)
  await assert.rejects(session.call('start', 2), { code: 'task_running' })
  await session.advance(999)
  assert.equal(session.state.count, 0)
  await session.advance(5001)
  assert.deepEqual(session.alarms, [{ name: 'tick', dueMs: 11_000, everyMs: 5000, input: 2 }])
  await session.runTasks()
  assert.deepEqual([session.state.count, session.tasks], [7, []])
})

test('a failing handler keeps its key, goes to onFailure, and is otherwise kept', async () => {
  let broken = true, charges = 0, keys = []
  const apply = (tx, value) => {
    keys.push(tx.fence.idempotencyKey)
    if (broken) throw new Error('a bug')
    tx.push('applied', value)
  }
  const definition = {
    calls: { start(tx) { tx.startTask('charge', 9); tx.setAlarm('renew', { afterMs: 1, input: 'r' }) } },
    alarms: { renew: apply },
    tasks: { charge: task(() => ++charges, { done: (tx, { result }) => apply(tx, result) }) },
  }
  const kept = testSession(defineSession(definition))
  await kept.call('start')
  await assert.rejects(kept.runTasks(), { message: 'a bug' })
  await assert.rejects(kept.advance(1), { message: 'a bug' })
  await assert.rejects(kept.call('start'), { code: 'task_running' })
  broken = false
  await kept.runTasks()
  await kept.advance(1)
  assert.deepEqual([kept.pushes.map(push => push.value), keys.length, new Set(keys).size], [[1, 'r'], 14, 2])

  broken = true
  const hooked = testSession(defineSession({ ...definition, onFailure: (tx, failure) => tx.push('failure', failure) }))
  await hooked.call('start')
  await hooked.runTasks()
  await hooked.advance(1)
  const error = { code: 'handler_error', message: 'a bug' }
  assert.deepEqual(hooked.pushes.map(push => push.value), [
    { kind: 'task', name: 'charge', input: 9, error, outcome: { key: '', result: 2 } }, { kind: 'alarm', name: 'renew', input: 'r', error }])
  assert.deepEqual([hooked.tasks, hooked.alarms], [[], []])
})

test('a task is retried from its checkpoint, and can be cancelled', async () => {
  const waiting = gate()
  const session = testSession(defineSession({
    calls: { start: tx => tx.startTask('work'), stop: tx => tx.cancelTask('work') },
    tasks: {
      work: task(async t => {
        if (t.resume) return new Promise(resolve => { t.signal.onabort = resolve; waiting.open(t.resume) })
        await t.emit('kept')
        await t.checkpoint('saved')
        await t.emit('discarded')
        throw new Error('try again')
      }, { done: tx => tx.push('done') }),
    },
  }))
  await session.call('start')
  const running = session.runTasks()
  assert.equal(await waiting, 'saved')
  assert.equal(await session.call('stop'), true)
  await running
  assert.deepEqual(session.pushes.map(push => push.value), [
    { attempt: 1, index: 0, value: 'kept' }, { attempt: 1, index: 1, value: 'discarded' }, { attempt: 2, index: 1, discard: true }])
})

test('input is validated, also by an asynchronous schema', async () => {
  const echo = (_, input) => input
  const session = testSession(defineSession({
    calls: {
      item: call(z.object({ tags: z.array(z.string()) }), echo),
      optional: call(z.number().default(7), echo),
      nullable: call(z.null(), (_, input) => input === null),
      slow: call(z.string().refine(async text => text === 'ok'), echo),
      plain: (_, n = 3) => n,
    },
  }))
  await assert.rejects(session.call('item', { tags: [1] }), { code: 'bad_payload', message: /^input\.tags\.0: / })
  await assert.rejects(session.call('item'), { code: 'bad_payload' })
  await assert.rejects(session.call('slow', 'no'), { code: 'bad_payload' })
  assert.deepEqual(await Promise.all([session.call('optional'), session.call('nullable'), session.call('slow', 'ok'), session.call('plain')]), [7, true, 'ok', 3])
})

test('a value that JSON would lose fails the handler', async () => {
  const cycle = []
  cycle.push(cycle)
  for (const value of [NaN, [Infinity], 1n, { a: new Map([[1, 2]]) }, new Set([1]), [Promise.resolve()], cycle]) {
    const session = testSession(defineSession({
      state: { field: 0 },
      calls: { store: tx => { tx.state.field = value }, push: tx => tx.push('topic', value), reply: () => value },
    }))
    for (const name of ['store', 'push', 'reply']) await assert.rejects(session.call(name), { code: 'handler_error', message: /is not JSON/ })
  }
})

test('mistakes in a handler fail it', async () => {
  const calls = {
    field: tx => { tx.state.undeclared = 1 },
    topic: tx => tx.push({ added: 1 }),
    alarm: tx => tx.setAlarm('undeclared', { afterMs: 1 }),
    task: tx => tx.startTask('undeclared'),
    nothing: () => { throw null },
  }
  const session = testSession(defineSession({ calls, queries: { write: view => view.push('topic') } }))
  for (const name of [...Object.keys(calls), 'write']) await assert.rejects(session.call(name), { code: 'handler_error' })
})
