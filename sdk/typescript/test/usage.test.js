import assert from 'node:assert/strict'
import { test } from 'node:test'
import { defineSession } from 'baton-sdk'
import { barrier } from './model.js'
import { connectApp } from './peer.js'

test("a run's time on the thread is reported, also after an await and a cancellation, but not its wait", async t => {
  let now = 0
  t.mock.method(performance, 'now', () => now)
  const database = barrier()
  const { peer } = await connectApp(
    t,
    defineSession({
      ttlSeconds: 3600,
      calls: {
        async slow() {
          now += 10
          await database()
          now += 20
        },
        other() {
          now += 40
        },
      },
    }),
  )
  const slow = peer.run('slow', { state: {}, account: 1 })
  peer.send(slow)
  assert.deepEqual(await peer.receive(), { type: 'usage', account: 1, us: 10_000 })
  now += 1000
  peer.send({ type: 'cancel', id: slow.id }, peer.run('other'), peer.run('other', { account: 2 }))
  assert.deepEqual(
    [await peer.receive(), await peer.receive(), await peer.receive()].filter(({ type }) => type === 'usage'),
    [{ type: 'usage', account: 2, us: 40_000 }],
  )
  database.release()
  assert.deepEqual(await peer.receive(), { type: 'usage', account: 1, us: 20_000 })
})
