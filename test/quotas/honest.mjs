// Heavy but honest uses of a node of ordinary size. Any error fails the scenario.
import assert from 'node:assert/strict'
import { EventEmitter, once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { awaitCount, forEach, openRoom } from './site.mjs'

/** The budget is the default for a disk of 100 GiB. */
export const sizes = { memoryMiB: 4096, diskBudget: '25GiB' }

/** Fifty users write in one room, and follow it. They also grow and shrink each other's text. */
async function room(site) {
  const writerCount = 50
  const noteCount = 50
  await openRoom(site.openPage('host'), 'all').call('setText', 100)
  async function write(room) {
    for (let i = 0; i < noteCount; i++) {
      await room.call('append', 10_000)
      await room.call('setText', 1000 * (i % 5))
    }
  }
  await forEach(writerCount, writerCount, i => {
    const room = site.openPage(`user${i}`).session('room:all')
    return Promise.all([write(room), awaitCount(room, 'notes', writerCount * noteCount)])
  })
}

/** One user has 2,000 chats, in each of which a task stores an answer of 100 KB. She opens 100 in a visit. */
async function chats(site) {
  for (let visit = 0; visit < 20; visit++) {
    const page = site.openPage('ada')
    await forEach(100, 10, async i => {
      const chat = openRoom(page, `${visit}-${i}`)
      await chat.call('startTasks', { name: 'answer', input: 100_000 })
      await awaitCount(chat, 'tasks', 1)
    })
    await page.logOut()
  }
  await site.openPage('ada').session('room:0-0').call('append', 100_000)
}

/** A back end starts 20,000 tasks. Each has one attempt, which waiting for its turn must not use up. */
async function batch(site) {
  const count = 100
  const rooms = Array.from({ length: 200 }, (_, i) => openRoom(site.backEnd, i))
  await forEach(rooms.length, 10, i => rooms[i].call('startTasks', { name: 'pause', count, input: 3000 }))
  console.log('all tasks are stored')
  for (const room of rooms) {
    while ((await room.query('counts')).tasks < count) await sleep(200)
    assert.deepEqual(await room.query('counts'), { notes: 0, alarms: 0, tasks: count, error: '' })
  }
}

/** 2,000 users each read a token a second. No stream ends, so all their tasks must run at once. */
async function tokens(site) {
  const readers = []
  await forEach(2000, 100, async i => {
    const stream = openRoom(site.openPage(`user${i}`), i).stream('tokens', { bytes: 4, everyMs: 1000 })
    await stream.opened
    readers.push(new TokenReader(stream))
  })
  console.log('all streams are open')
  await Promise.all(readers.map(reader => reader.awaitMore(10)))
}

/** Reads a stream for ever. An error or an end is an unhandled rejection, which fails the scenario. */
class TokenReader extends EventEmitter {
  constructor(stream) {
    super()
    void this.#read(stream)
  }

  async #read(stream) {
    let count = 0
    for await (const token of stream) {
      assert.equal(token.number, ++count)
      this.emit('token')
    }
    assert.fail('a stream has ended')
  }

  async awaitMore(count) {
    for (let i = 0; i < count; i++) await once(this, 'token')
  }
}

export const scenarios = { room, chats, batch, tokens }
