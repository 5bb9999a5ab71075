// Streams between pages and the handlers of streams-app.js, on real nodes. BATON_BIN replaces bin/baton.
// If BATON_PYTHON names an interpreter, the handlers are those of sdk/python/tests/streams_app.py, which has no memory.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'
import { DevCluster, faults, pathOf, timeoutMs, until } from './dev-cluster.js'

globalThis.WebSocket = WebSocket

const python = process.env.BATON_PYTHON
const app = python ? [python, pathOf('../../python/tests/streams_app.py')] : [process.execPath, 'streams-app.js']

class Cluster extends DevCluster {
  /** Each session has a user of its own by default. Scenarios with one user would wait for each other's turns at the app. */
  page(id, user = id.replace(':', '-')) {
    return super.page(id, user)
  }

  /** Returns what the close hooks of a session have recorded, once there are so many. */
  async ends(id, count = 1) {
    await until(`${count} streams of ${id} close`, async () => (await this.state(id)).ends.length >= count)
    return (await this.state(id)).ends
  }

  /** Opens sessions until one is in the cell, and returns its id. */
  async openIn(cell, prefix) {
    for (let i = 0; ; i++) {
      const id = `${prefix}${i}`
      await this.page(id).join()
      const owner = await this.ownerOf(id)
      if (this.dev.nodes.some(node => node.name === owner && node.cell === cell)) return id
    }
  }
}

async function readAll(stream) {
  const messages = []
  for await (const message of stream) messages.push(message)
  return messages
}

/**
 * A page that sends numbers on two streams, and checks each answer. On the second stream, a task sends its numbers
 * between the answers.
 */
class Conversation {
  answers = 0
  echoes = 0
  tokens = 0
  #sent = 0
  #isEnding = false
  #sending

  constructor(cluster, id) {
    Object.assign(this, { cluster, id, page: cluster.page(id) })
    this.meter = this.page.stream('meter')
    this.mixed = this.page.stream('tokens')
    this.#sending = this.#send()
    this.running = Promise.all([this.#sending, this.#readAnswers(), this.#readMixed()])
  }

  async awaitProgress(what) {
    const { answers, echoes, tokens } = this
    await this.#until(what, () => this.answers > answers + 30 && this.echoes > echoes + 30 && this.tokens > tokens + 30)
  }

  async end() {
    this.#isEnding = true
    await this.#sending
    await this.#until('the last echo', () => this.echoes === this.#sent)
    await this.page.call('finish')
    await this.running
    const ends = await this.cluster.ends(this.id, 2)
    const { counted, outcomes } = await this.cluster.state(this.id)
    assert.deepEqual([this.answers, counted, outcomes], [this.#sent, this.#sent, ['ok']])
    assert.equal(this.tokens % 10, 9, 'the text has arrived whole')
    const billed = Object.fromEntries(ends.map(({ id, reason, sent }) => [id, [reason, sent]]))
    const want = { [this.meter.id]: ['done', this.#sent], [this.mixed.id]: ['done', this.#sent + this.tokens] }
    assert.deepEqual([ends.length, billed], [2, want])
  }

  #until(what, condition) {
    const hasEnded = this.running.then(() => assert.fail(`${what}: the streams have ended`))
    return Promise.race([until(what, condition), hasEnded])
  }

  async #send() {
    for (; !this.#isEnding; await sleep(10)) {
      const n = ++this.#sent
      await Promise.all([this.meter.send(n), this.mixed.send(n)])
    }
    this.meter.end()
    this.mixed.end()
  }

  async #readAnswers() {
    for await (const answer of this.meter) {
      const n = ++this.answers
      assert.deepEqual(answer, { message: n, inState: n, inData: n })
    }
  }

  async #readMixed() {
    for await (const { n, echo } of this.mixed) {
      if (echo) assert.equal(echo, ++this.echoes)
      else assert.equal(n, ++this.tokens)
    }
    assert.ok(this.#isEnding, 'the answer of a task that was cut off has ended cleanly')
  }
}

/** Opens a stream, and returns it after so many answers. */
async function openAndEcho(page, count) {
  const stream = page.stream('echo')
  const answers = stream[Symbol.asyncIterator]()
  for (let n = 0; n < count; n++) {
    await stream.send(n)
    assert.equal((await answers.next()).value, n)
  }
  return stream
}

/** Runs a page in a process of its own, which is killed after one answer. Returns the id of the page's stream. */
async function openAndVanish(cluster, id) {
  const script = `
    import { writeSync } from 'node:fs'
    import { connect } from 'baton-sdk/client'
    globalThis.WebSocket = (await import('ws')).WebSocket
    const stream = connect({ nodes: ${JSON.stringify(cluster.dev.urls)}, credentials: 'ada' }).session('${id}', { open: true }).stream('echo')
    await stream.send('one')
    for await (const _ of stream) {
      writeSync(1, stream.id)
      process.kill(process.pid, 'SIGKILL')
    }`
  return text(spawn(process.execPath, ['--input-type=module', '-e', script], { cwd: pathOf('.') }).stdout)
}

/** The clients of one session, which leave their streams around faults. Each stream must be billed once. */
class Leavers {
  #want = []

  constructor(cluster, id) {
    Object.assign(this, { cluster, id })
  }

  /** One client vanishes before the fault, one closes its stream during the fault, and one logs out after it. */
  async leaveAround(fault) {
    const { cluster, id } = this
    const client = cluster.client('bob')
    const vanished = await openAndVanish(cluster, id)
    const closed = await openAndEcho(cluster.page(id), 2)
    const loggedOut = await openAndEcho(client.session(id, { open: true }), 3)
    const isStruck = fault()
    closed.close()
    await isStruck
    await loggedOut.send(3)
    await until('the last answer', async () => (await client.session(id).call('sent', loggedOut.id)) === 4)
    await client.logOut()
    this.#want.push(
      { id: vanished, reason: 'lost', sent: 1 },
      { id: closed.id, reason: 'cancelled', sent: 2 },
      { id: loggedOut.id, reason: 'cancelled', sent: 4 },
    )
  }

  /** Waits for the vanished clients, so a second close of another stream has had a minute to run. */
  async check() {
    const ends = await this.cluster.ends(this.id, this.#want.length)
    const sorted = list => list.map(({ id, reason, sent }) => `${id} ${reason} ${sent}`).sort()
    assert.deepEqual(sorted(ends), sorted(this.#want))
  }
}

/** The scenarios that need no fault of the cluster. Each gets the id of its own session. */
const scenarios = {
  async 'messages come back in their own format'(cluster, id) {
    const zero = python ? 0 : -0 // Python reads a page's -0 as an integer, which has no sign
    const messages = ['', 'ü😀', '{}', {}, null, [zero], new Uint8Array(), new Uint8Array(600_000).fill(7)]
    const stream = cluster.page(id).stream('echo')
    for (const message of messages) await stream.send(message)
    stream.end()
    assert.deepEqual(await readAll(stream), messages)
  },

  async 'a refused stream has no close hook, and a failed message changes nothing'(cluster, id) {
    const page = cluster.page(id)
    await assert.rejects(readAll(page.stream('meter', true)), { appCode: 'refused' })
    const stream = page.stream('meter')
    const answers = []
    await Promise.allSettled(['one', 'fail', 'never'].map(word => stream.send(word)))
    await assert.rejects(
      async () => {
        for await (const { message } of stream) answers.push(message)
      },
      { appCode: 'bad_word' },
    )
    assert.deepEqual(await cluster.ends(id), [{ id: stream.id, reason: 'failed', sent: 1, code: 'bad_word' }])
    assert.deepEqual([answers, (await cluster.state(id)).counted], [['one'], 1])
  },

  async 'a message whose hook times out closes the stream'(cluster, id) {
    const stream = cluster.page(id).stream('meter')
    await Promise.all(['one', 'hang', 'never'].map(word => stream.send(word)))
    await assert.rejects(readAll(stream), { code: 'handler_timeout' })
    assert.deepEqual([(await cluster.ends(id))[0].sent, (await cluster.state(id)).counted], [1, 1])
  },

  async 'a message that is taken later counts once'(cluster, id) {
    const page = cluster.page(id)
    await page.call('setBusy', true)
    const stream = page.stream('meter')
    for (const n of [1, 2]) await stream.send(n)
    stream.end()
    await stream.opened
    for (let i = 0; i < 10; i++) assert.equal(await page.call('sent', stream.id), 0)
    await page.call('setBusy', false)
    assert.deepEqual(
      await readAll(stream),
      [1, 2].map(n => ({ message: n, inState: n, inData: n })),
    )
  },

  async 'a stream that its client cancels is billed once, and ends its task'(cluster, id) {
    const stream = cluster.page(id).stream('tokens')
    for await (const { n } of stream) if (n === 20) break
    await until('the task ends', async () => (await cluster.state(id)).outcomes.length > 0)
    const [end, ...more] = await cluster.ends(id)
    assert.deepEqual([end.reason, more, (await cluster.state(id)).outcomes], ['cancelled', [], ['stream_ended']])
    assert.ok(end.sent >= 20)
  },

  async 'a task that returns after its timeout does not end its stream cleanly'(cluster, id) {
    const stream = cluster.page(id).stream('cut')
    let received = 0
    await assert.rejects(
      async () => {
        for await (const { n } of stream) assert.equal(n, ++received)
      },
      { appCode: 'task_lost' },
    )
    assert.deepEqual(await cluster.ends(id), [{ id: stream.id, reason: 'failed', sent: 10, code: 'task_lost' }])
    assert.equal(received, 10)
  },

  async 'a user whose access is revoked gets nothing more, and counts as absent'(cluster, id) {
    const stream = cluster.page(id, 'mallory').stream('echo')
    await stream.opened
    await cluster.baton('clients', 'disconnect', 'mallory')
    await cluster.page(id).call('broadcast', 1)
    await assert.rejects(stream[Symbol.asyncIterator]().next(), { code: 'revoked' })
    assert.deepEqual(await cluster.ends(id), [{ id: stream.id, reason: 'lost', sent: 1 }])
  },

  async 'a user who is expelled gets nothing more'(cluster, id) {
    const stream = cluster.page(id, 'eve').stream('echo')
    await stream.opened
    const page = cluster.page(id)
    await page.call('ban', 'eve')
    await page.call('broadcast', 1)
    await assert.rejects(stream[Symbol.asyncIterator]().next(), { name: 'BatonError' })
    assert.deepEqual(await cluster.ends(id), [{ id: stream.id, reason: 'lost', sent: 0 }])
  },

  async 'a close hook that fails goes to onFailure'(cluster, id) {
    const stream = cluster.page(id).stream('broken')
    stream.end()
    await readAll(stream)
    assert.deepEqual(await cluster.ends(id), [{ id: stream.id, reason: 'done', sent: 0, code: 'unbillable' }])
  },
}

/** Scenarios that keep the app busy. They run one at a time, because an overloaded app delays all calls. */
const floods = {
  async 'a paused reader bounds its task, and harms no other stream'(cluster, id) {
    const page = cluster.page(id, 'paused')
    const paused = page.stream('tokens', 50_000)
    await paused.opened
    await until('the backlog is full', async () => (await page.call('sent', paused.id)) >= 40)
    for await (const { n } of page.stream('tokens')) if (n === 100) break
    const sent = await page.call('sent', paused.id)
    assert.ok(sent * 50_000 < 5 << 20, `${sent} messages wait`)
    let next = 1
    for await (const { n } of paused) {
      assert.equal(n, next++)
      if (n > sent + 10) break
    }
  },

  async 'both sides send flat out'(cluster, id) {
    const stream = cluster.page(id, 'eager').stream('echo')
    const messages = Array.from({ length: 400 }, (_, i) => String(i).padEnd(10_000))
    const answers = readAll(stream)
    for (const message of messages) await stream.send(message)
    stream.end()
    assert.deepEqual(await answers, messages)
  },

  async 'a broadcast of 210 KB reaches 20 tabs'(cluster, id) {
    const streams = Array.from({ length: 20 }, (_, i) => cluster.page(id, `user${i}`).stream('echo'))
    await Promise.all(streams.map(stream => stream.opened))
    await cluster.page(id).call('broadcast', 210_000)
    for (const stream of streams) stream.end()
    for (const stream of streams) assert.deepEqual(await readAll(stream), ['x'.repeat(210_000)])
  },
}

describe('streams', { timeout: 10 * timeoutMs }, () => {
  test('without faults', { concurrency: true }, async t => {
    const cluster = await Cluster.start(t, app)
    let sessions = 0
    const start = ([name, run]) => t.test(name, () => run(cluster, `talk:${sessions++}`))
    await Promise.all(Object.entries(scenarios).map(start))
    for (const flood of Object.entries(floods)) await start(flood)
  })

  test('through faults', async t => {
    const cluster = await Cluster.start(t, app)

    await t.test('each message counts once, and a task goes on from its checkpoint', async () => {
      const conversation = new Conversation(cluster, 'talk:faults')
      await conversation.awaitProgress('the start')
      for (const [name, fault] of Object.entries(faults)) {
        await fault(cluster, conversation.id)
        await conversation.awaitProgress(`after the ${name}`)
      }
      await conversation.end()
    })

    await t.test('a stream closes once, however its client leaves', async () => {
      const leavers = new Leavers(cluster, 'talk:leavers')
      for (const fault of Object.values(faults)) await leavers.leaveAround(() => fault(cluster, leavers.id))
      await leavers.check()
    })

    if (python) return
    const page = cluster.page('board:faults')
    const losses = {
      ...faults,
      'handler that fails': () => assert.rejects(page.call('spoil'), { appCode: 'spoiled' }),
      'result that the node refuses': () => assert.rejects(page.call('overreach'), { code: 'task_running' }),
    }
    await t.test("a library's socket outlasts the memory, and gets only saved edits", async () => {
      const socket = page.webSocket('sync')
      await once(socket, 'open')
      const shapes = []
      async function draw(shape) {
        shapes.push(shape)
        socket.send(shape)
        const [{ data }] = await once(socket, 'message')
        assert.equal(data, shapes.join())
      }
      await draw('first')
      for (const [name, fault] of Object.entries(losses)) {
        await fault(cluster, 'board:faults')
        await draw(name)
      }
      socket.close()
    })
  })

  test('through a handoff between cells', async t => {
    const cluster = await Cluster.start(t, app, '--cells', '2')
    const conversation = new Conversation(cluster, await cluster.openIn('c1', 'talk:busy'))
    const leavers = new Leavers(cluster, await cluster.openIn('c1', 'talk:leavers'))
    await conversation.awaitProgress('the start')
    await leavers.leaveAround(() => cluster.baton('cells', 'remove', 'c1'))
    assert.match(await cluster.ownerOf(conversation.id), /^n[123]$/)
    await conversation.awaitProgress('after the handoff')
    await conversation.end()
    await leavers.check()
  })
})
