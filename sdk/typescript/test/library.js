// A session type with collections, and one scenario that the test kit and real nodes must both pass.
import assert from 'node:assert/strict'
import { AppError, defineSession, list, map, task } from 'baton-sdk'

export const library = defineSession({
  ttlSeconds: 3600,
  state: { title: 'untitled' },
  collections: { notes: list(), files: map.ofBytes() },
  calls: {
    add: (tx, values) => values.map(value => tx.notes.append(value)),
    addLarge(tx, count) {
      for (let i = 0; i < count; i++) tx.notes.append('x'.repeat(100_000))
    },
    async edit(tx) {
      const before = tx.notes.get(2)
      tx.notes.set(2, 'B')
      tx.notes.trim(1)
      return Promise.all([
        before,
        tx.notes.get(2),
        tx.notes.get(1).then(note => note ?? null),
        tx.notes.size(),
        tx.notes.last(),
      ])
    },
    async regret(tx) {
      tx.notes.clear()
      throw new AppError('regret', `${await tx.notes.size()} left`)
    },
    async setMissing(tx) {
      tx.notes.set(99, 'x')
      await tx.notes.size().catch(() => {})
    },
    restart(tx) {
      tx.notes.clear()
      return tx.notes.append('again')
    },
    store(tx, files) {
      for (const [key, bytes] of Object.entries(files))
        bytes ? tx.files.set(key, Uint8Array.from(bytes)) : tx.files.delete(key)
    },
    summarize(tx, title) {
      tx.state.title = title
      tx.startTask('summary')
    },
  },
  queries: {
    notes: (view, span) => view.notes.read(span),
    async numbers(view, span) {
      const { items, more } = await view.notes.read(span)
      return [items.map(item => item.number), more]
    },
    files: async (view, range) => (await view.files.read(range)).items.map(({ key, value }) => [key, [...value]]),
    write: view => view.notes.append(1),
  },
  tasks: {
    summary: task(async t => [await t.state(), await t.notes.get(await t.notes.last()), await t.files.size()], {
      done: (tx, { result, error }) => tx.notes.append(error ?? result),
    }),
  },
})

/** `runTasks` resolves when the session's tasks have ended. */
export async function checkLibrary(session, runTasks) {
  assert.deepEqual(await session.query('notes'), { items: [], more: false })
  assert.deepEqual(await session.call('add', ['a', 'b']), [1, 2])
  assert.deepEqual(await session.call('add', [{ c: 1 }, null]), [3, 4])
  assert.deepEqual(await session.call('edit'), ['b', 'B', null, 3, 4])
  await assert.rejects(session.call('regret'), { appCode: 'regret', message: '0 left' })
  await assert.rejects(session.call('setMissing'), { code: 'bad_key' })
  await assert.rejects(session.query('write'), { code: 'bad_payload' })
  await assert.rejects(session.query('notes', { limit: 0 }), { code: 'bad_payload' })
  assert.deepEqual(await session.query('notes', { after: 2 }), {
    items: [
      { number: 3, value: { c: 1 } },
      { number: 4, value: null },
    ],
    more: false,
  })
  assert.deepEqual(await session.query('numbers', { limit: 2, reverse: true }), [[4, 3], true])
  assert.deepEqual(await session.query('numbers', { before: 3, reverse: true }), [[2], false])
  assert.deepEqual(await session.query('numbers', { before: 0 }), [[], false])

  await session.call('store', { b: [1], 'a/😀': [255, 0], 'a/\uffff': [], 'a/c': [2] })
  await session.call('store', { 'a/c': null, missing: null })
  assert.deepEqual(await session.query('files', { prefix: 'a/' }), [
    ['a/\uffff', []],
    ['a/😀', [255, 0]],
  ])
  assert.deepEqual(await session.query('files', { after: 'a/😀' }), [['b', [1]]])

  assert.equal(await session.call('restart'), 1)
  await session.call('summarize', 'mine')
  await runTasks()
  assert.deepEqual((await session.query('notes', { after: 1 })).items, [
    { number: 2, value: [{ title: 'mine' }, 'again', 3] },
  ])

  await session.call('addLarge', 9)
  assert.deepEqual(await session.query('numbers', { reverse: true }), [[11, 10, 9, 8, 7], true])
}
