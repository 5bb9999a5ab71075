// What a crash leaves of a memory, with the real engine.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { defineSession } from 'baton-sdk'
import { testSession } from 'baton-sdk/testing'

const shop = defineSession({
  ttlSeconds: 3600,
  state: { gold: 10, world: { items: [], bodies: [], time: 0 } },
  memory: view => structuredClone(view.state.world),
  saveMemory(tx) {
    if (tx.memory.items.includes('curse')) throw new Error('cannot save')
    tx.state.world = structuredClone(tx.memory)
  },
  tick: { hz: 10, run: live => live.memory.time++ },
  onJoin: (tx, { identity }) => tx.memory.bodies.push(identity),
  onLeave: (tx, { identity }) => tx.memory.bodies.splice(tx.memory.bodies.indexOf(identity), 1),
  calls: {
    buy(tx, item) {
      tx.state.gold--
      tx.memory.items.push(item)
    },
    look: tx => ({ gold: tx.state.gold, ...tx.peekMemory() }),
  },
})

test('after a crash, price and item agree, and so do members and bodies', async () => {
  const session = testSession(shop)
  const ada = await session.join('ada')
  const bob = await session.join('bob')
  await ada.call('buy', 'sword')
  await bob.leave()
  await session.join('cy')
  await session.advance(500)
  await session.crash()
  assert.deepEqual(await ada.call('look'), { gold: 9, items: ['sword'], bodies: ['ada', 'cy'], time: 0 })
})

test('a save that fails fails its call', async () => {
  const ada = await testSession(shop).join('ada')
  await assert.rejects(ada.call('buy', 'curse'), { code: 'handler_error' })
  assert.deepEqual(await ada.call('look'), { gold: 10, items: [], bodies: ['ada'], time: 0 })
})
