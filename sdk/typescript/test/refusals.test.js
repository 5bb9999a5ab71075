// The refusals that end a task, and the messages that a node refuses when they are sent.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AppError, defineSession, map, task } from 'baton-sdk'
import { BatonError } from 'baton-sdk/client'
import { testSession } from 'baton-sdk/testing'

const tooLarge = 'x'.repeat(1008 << 10)
const emit = async t => t.emit(tooLarge)
const fail = error => Promise.reject(error)
const wrap = t => emit(t).catch(cause => fail(new Error('the export has failed', { cause })))

async function overfill(t) {
  await t.call('keep', 'x'.repeat(600_000))
  await t.checkpoint('x'.repeat(600_000))
}

function circular() {
  const error = new Error('again')
  error.cause = error
  throw error
}

// The task, the number of its attempts, and the code that its done handler gets.
const tasks = {
  'a large output': [emit, 1, 'value_too_large'],
  'a large checkpoint': [t => t.checkpoint(tooLarge), 1, 'value_too_large'],
  'a large input': [t => t.call('keep', tooLarge), 1, 'value_too_large'],
  'a large result': [() => tooLarge.repeat(9), 1, 'value_too_large'],
  'an invalid output': [t => t.emit(new Date()), 1, 'handler_error'],
  'a long key in a read': [t => t.notes.get('k'.repeat(1025)), 1, 'handler_error'],
  'a long key in a call': [t => t.call('note', 'k'.repeat(1025)), 1, 'bad_payload'],
  'an invalid state in a call': [t => t.call('stamp'), 1, 'bad_payload'],
  'a full state': [overfill, 1, 'state_too_large'],
  'a wrapped refusal': [wrap, 1, 'handler_error'],
  'a renamed refusal': [t => wrap(t).catch(cause => fail(new AppError('no_export', '', { cause }))), 1, 'no_export'],
  'an aggregate': [t => Promise.any([fail(new Error('busy')), emit(t)]), 1, 'handler_error'],
  "a client's refusal": [() => fail(new BatonError('request_too_large', '')), 1, 'handler_error'],
  'a quoted refusal': [t => emit(t).catch(cause => fail(new Error(cause.message))), 3, 'handler_error'],
  "another library's code": [() => fail(Object.assign(new Error(), { code: 'bad_request' })), 3, 'handler_error'],
  'a circular cause': [circular, 3, 'handler_error'],
  'a full disk': [() => fail(new BatonError('budget_exceeded', '')), 3, 'handler_error'],
  'an own code that Baton has too': [() => fail(new AppError('bad_request')), 1, 'bad_request'],
}

for (const [name, [work, wanted, code]] of Object.entries(tasks)) {
  test(`a task that fails with ${name} has ${wanted} of 3 attempts`, async () => {
    let attempts = 0
    async function run(t) {
      attempts++
      return work(t)
    }
    const worker = defineSession({
      ttlSeconds: 3600,
      state: { code: '', text: '' },
      collections: { notes: map() },
      calls: {
        begin: tx => void tx.startTask('work'),
        keep: (tx, text) => void (tx.state.text = text),
        note: (tx, key) => void tx.notes.set(key, 1),
        stamp: tx => void (tx.state.text = new Date()),
      },
      tasks: { work: task(run, { attempts: 3, done: (tx, { error }) => void (tx.state.code = error.code) }) },
    })
    const session = testSession(worker)
    await session.call('begin')
    await session.runTasks()
    assert.deepEqual([attempts, session.state.code], [wanted, code])
  })
}

test('a message that no app can take fails its sender', async () => {
  const sender = defineSession({
    ttlSeconds: 3600,
    state: { depth: 0 },
    calls: {
      send(tx, depth) {
        tx.state.depth = depth
        tx.send(sender, tx.session).take(JSON.parse('['.repeat(depth) + ']'.repeat(depth)))
      },
      take() {},
    },
  })
  const session = testSession(sender)
  await session.call('send', 100)
  await assert.rejects(session.call('send', 101), { code: 'bad_payload', message: /cannot send the message "take"/ })
  assert.equal(session.state.depth, 100)
})
