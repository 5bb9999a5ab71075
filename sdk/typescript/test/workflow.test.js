// Steps and waits, on the code of a node.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { AppError, call, defineSession, list, PermanentError, task } from 'baton-sdk'
import { BatonError } from 'baton-sdk/client'
import { Driver } from '../dist/testing/driver.js'
import { TestCluster } from '../dist/testing/cluster.js'
import { connectApp, gate } from './peer.js'

const dayMs = 86_400_000
const day = { timeoutMs: dayMs }

const statusOf = step => ['ok', 'error', 'timedOut', 'pending'].find(field => step[field])

/** Returns a session type with the task `flow`. Its state has what `done` has got. */
function typeWith(flow, options) {
  return defineSession({
    ttlSeconds: 'never',
    state: { count: 0, ends: [], steps: {} },
    calls: {
      start: (tx, key) => tx.startTask('flow', undefined, { key }),
      answer: (tx, [wait, value, key, early]) => tx.resolve('flow', wait, value, { key, early }),
      async restart(tx, value) {
        tx.cancelTask('flow')
        const former = await tx.steps('flow')
        tx.startTask('flow')
        tx.resolve('flow', 'approval', value)
        return former
      },
      add: call((tx, n) => (tx.state.count += n), { internal: true }),
      refuse(tx) {
        tx.state.count = -1
        throw new AppError('sold_out', 'no tea')
      },
    },
    queries: {
      steps: view => view.steps('flow'),
      statuses: async view => Object.values(await view.steps('flow')).map(statusOf),
    },
    tasks: {
      flow: task(flow, {
        ...options,
        async done(tx, { result, error }) {
          tx.state.ends.push(error ? { code: error.code, message: error.message } : result)
          if (options?.keepsSteps) tx.state.steps = await tx.steps('flow')
        },
      }),
    },
  })
}

/** Starts the task in a new cluster. `sent` lists the messages of its attempts. */
async function start(t, flow, options) {
  const driver = new Driver({ s: typeWith(flow, options) }, false)
  const sent = []
  driver.filter = text => {
    const message = JSON.parse(text)
    if (['steps', 'step', 'commit', 'wait'].includes(message.type)) sent.push(message)
    return text
  }
  const cluster = new TestCluster(driver)
  t.after(() => cluster.stop())
  const session = cluster.open('s:1')
  await session.call('start')
  return { session, sent, deploy: flow => cluster.deploy({ s: typeWith(flow, options) }) }
}

/** Runs a task that does not wait, and resolves to its result or its error. */
async function runToEnd(t, flow, options) {
  const { session } = await start(t, flow, options)
  await session.runTasks()
  assert.deepEqual(session.tasks, [])
  return session.state.ends[0]
}

/** Runs a task that does not end, and resolves to the reason why it is held. */
async function runToHold(t, flow, options) {
  const { session } = await start(t, flow, options)
  await session.runTasks()
  assert.deepEqual(session.state.ends, [], String(flow))
  return session.tasks[0].held
}

test('a workflow runs each step and each commit once', async t => {
  const keys = []
  const note = value => s => {
    keys.push(s.idempotencyKey)
    return value
  }
  const { session } = await start(t, async t => {
    const receipt = await t.step('charge', note({ id: 'r-1' }))
    const count = await t.commit('paid', 'add', 5)
    const ok = await t.waitFor('approval', day)
    await t.sleep('cool-off', 1000)
    const [nothing, ...labels] = await t.all([
      ['log', note(undefined)],
      ['mail', note(null)],
      ['ship', note(-0)],
    ])
    return [receipt, count, ok, nothing === undefined, labels, await t.all([])]
  })
  await session.runTasks()
  assert.deepEqual(session.tasks, [
    { name: 'flow', key: '', attempts: 0, outputs: 0, waitsFor: 'approval', dueMs: dayMs },
  ])
  assert.deepEqual(Object.entries(await session.query('steps')), [
    ['charge', { ok: true, value: { id: 'r-1' } }],
    ['paid', { ok: true, value: 5 }],
    ['approval', { ok: false, pending: true }],
  ])
  await session.call('answer', ['approval', false])
  await session.runTasks()
  await session.advance(999)
  assert.equal(session.tasks[0].waitsFor, 'cool-off')
  await session.advance(1)
  assert.deepEqual(session.state.ends, [[{ id: 'r-1' }, 5, false, true, [null, -0], []]])
  assert.equal(session.state.count, 5)
  assert.equal(keys.length, 4)
  assert.equal(new Set(keys).size, 4)
  assert.deepEqual(await session.query('steps'), {})
})

test('each sender of an answer is told what the task sees', async t => {
  const { session } = await start(t, async t => {
    const answers = []
    for (const name of ['early', 'empty', 'late']) answers.push(String(await t.waitFor(name, day)))
    await t.sleep('pause', 365 * dayMs)
    return answers
  })
  const isRefused = (...answer) => assert.rejects(session.call('answer', answer), { code: 'wait_ended' })
  await session.call('answer', ['early', 'first'])
  await isRefused('early', 'second')
  await isRefused('early', 'first', 'another key')
  await session.runTasks()
  await session.call('answer', ['empty'])
  await session.runTasks()
  await session.advance(dayMs)
  await isRefused('late', 'too late')
  assert.deepEqual(await session.query('statuses'), ['ok', 'ok', 'timedOut', 'pending'])
  await session.call('answer', ['pause'])
  await session.runTasks()
  assert.deepEqual(session.state.ends, [['first', 'null', 'undefined']])
  await isRefused('other', 'after the end')
})

test('misuse holds the task in its first run, and shows the right code', async t => {
  const never = () => assert.fail('this step must not run')
  const misuses = [
    [/"b" began before the step "a".*t\.all\(\[\[/, t => Promise.race([t.step('a', never), t.step('b', never)])],
    [/timeoutMs/, t => Promise.race([t.waitFor('a', day), t.sleep('b', 1)])],
    [/timeoutMs/, t => Promise.all([t.commit('a', 'add', 1), t.sleep('b', 1)])],
    [/cannot be nested/, t => t.step('a', () => t.step('b', never))],
    [/runs alone/, t => t.step('a', () => t.sleep('b', 1))],
    [/returned before the step "a"/, t => void t.step('a', never)],
    [/returned before the wait "a"/, t => void t.sleep('a', 1).then(never)],
    [
      /returned before the step "a"/,
      t => new Promise(resolve => t.step('a', s => (resolve(), once(s.signal, 'abort')))),
    ],
    [/"a" twice/, t => t.step('a', () => {}).then(() => t.step('a', never))],
    [/"a" twice/, t => t.all(['a', 'a'].map(name => [name, never]))],
    [/reads the session outside a step/, t => t.state().then(() => t.step('a', never))],
    [/emits outside a step/, t => t.emit(1).then(() => t.sleep('a', 1))],
    [/a step of a group emits/, t => t.all(['a', 'b'].map(name => [name, () => t.emit(1)]))],
    [/invalid name/, t => t.step('', never)],
  ]
  for (const [message, flow] of misuses) {
    let runs = 0
    const { session } = await start(t, t => (runs++, flow(t)))
    await session.runTasks()
    assert.match(session.tasks[0]?.held, message, String(flow))
    assert.deepEqual([runs, session.state.count], [1, 0], String(flow))
  }
})

test('a loop that repeats a replayed name is refused', async t => {
  const { session } = await start(t, async t => {
    for (;;) await t.sleep('tick', 1)
  })
  await session.runTasks()
  await session.advance(1)
  assert.match(session.tasks[0].held, /"tick" twice/)
})

test('invalid arguments hold the task, and reach no catch', async t => {
  const mistakes = [
    [/contains a Date/, t => t.commit('a', 'add', [new Date()])],
    [/no call "missing"/, t => t.commit('a', 'missing')],
    [/needs a timeout in milliseconds, not undefined/, t => t.waitFor('a')],
    [/needs a timeout in milliseconds, not NaN/, t => t.waitFor('a', { timeoutMs: NaN })],
    [/needs a number of milliseconds, not Infinity/, t => t.sleep('a', Infinity)],
    [/needs a function/, t => t.step('a', Promise.resolve())],
    [/is a string of valid Unicode/, t => t.step('\ud800', () => {})],
    [/pairs of a name and a function/, t => t.all([() => {}])],
  ]
  for (const [message, flow] of mistakes) {
    let runs = 0
    const attempt = async t => (runs++, flow(t))
    assert.match(await runToHold(t, t => attempt(t).catch(() => runs++)), message)
    assert.equal(runs, 1)
  }
})

test('a step of a group is retried without its sibling, under the same key', async t => {
  const runs = []
  const flaky = s => {
    if (runs.push(s.idempotencyKey) < 4) throw new Error('not yet')
    return 'b'
  }
  const result = await runToEnd(t, t =>
    t.all([
      ['a', () => runs.push('a')],
      ['b', flaky],
    ]),
  )
  assert.deepEqual(result, [1, 'b'])
  assert.deepEqual(runs, ['a', runs[1], runs[1], runs[1]])
})

test("a step's error is the same in the first run and in a replay", async t => {
  class BankError extends Error {
    detail = 7
  }
  const failures = {
    retried: () => Promise.reject(new BankError('down')),
    coded: () => Promise.reject(new AppError('declined', 'no funds')),
  }
  const runs = []
  const seen = []
  const flow = async t => {
    const errors = []
    for (const [name, fail] of Object.entries(failures))
      errors.push(await t.step(name, () => (runs.push(name), fail()), { attempts: 2 }).catch(error => error))
    errors.push(await t.commit('commit', 'refuse').catch(error => error))
    seen.push(errors)
    await t.sleep('pause', dayMs)
  }
  const { session, deploy } = await start(t, flow, { keepsSteps: true })
  await session.runTasks()
  await deploy(flow)
  await session.advance(dayMs)
  assert.deepEqual(runs, ['retried', 'retried', 'coded'])
  assert.deepEqual(seen[1], seen[0])
  assert.ok(seen[0].every(error => error.constructor === AppError))
  assert.deepEqual(
    seen[0].map(error => error.code),
    ['handler_error', 'declined', 'sold_out'],
  )
  assert.deepEqual(session.state.steps.coded, { ok: false, error: { code: 'declined', message: 'no funds' } })
  assert.equal(session.state.count, 0)
})

test("a step's error that the task does not catch ends it without a retry", async t => {
  let runs = 0
  const error = await runToEnd(t, t => (runs++, t.step('a', () => Promise.reject(new PermanentError('a bug')))))
  assert.deepEqual([error, runs], [{ code: 'handler_error', message: 'a bug' }, 1])
})

test("an AppError is the application's own, also with one of Baton's codes", async t => {
  for (const code of ['bad_request', 'bad_payload', 'step_misuse', 'unknown_method', 'quota_exceeded']) {
    const error = await runToEnd(t, t => t.step('a', () => Promise.reject(new AppError(code, 'mine'))))
    assert.deepEqual(error, { code, message: 'mine' })
  }
})

test("a handler's own error ends the step that has called it", async t => {
  assert.equal((await runToEnd(t, t => t.step('a', () => t.call('refuse')))).code, 'sold_out')
})

test('trouble holds a workflow, and reaches no catch', async t => {
  const troubles = [
    [/the step "b" fails: .*down/, 5, () => Promise.reject(new Error('down'))],
    [/the result of the step "b" is not JSON: at \.at it contains a Date/, 1, () => ({ at: new Date() })],
    [/is not JSON/, 1, () => new Error()],
    [/value_too_large/, 1, () => 'x'.repeat(2 << 20)],
    [/wrapped/, 1, () => Promise.reject(new PermanentError('wrapped', { cause: new BatonError('bad_key', '') }))],
  ]
  for (const [reason, wantedRuns, run] of troubles) {
    let runs = 0
    assert.match(await runToHold(t, t => t.step('b', () => (runs++, run())).catch(() => {})), reason)
    assert.equal(runs, wantedRuns)
  }
  for (const rest of [() => assert.fail(), () => new Date()])
    assert.match(await runToHold(t, t => t.step('a', () => {}).then(rest), { attempts: 1 }), /outside the steps/)
})

test('a step that keeps killing its app holds the task', async t => {
  const { session } = await start(t, t => t.step('a', () => session.crash()).catch(() => {}))
  await session.runTasks()
  assert.match(session.tasks[0].held, /"a" keeps killing its app/)
})

test('an answer for another wait must say that it may be early', async t => {
  const { session } = await start(t, async t => [await t.waitFor('a', day), await t.waitFor('b', day)])
  await session.runTasks()
  await assert.rejects(session.call('answer', ['b', 0]), { code: 'other_wait', message: /early: true/ })
  await session.call('answer', ['b', 2, '', true])
  await session.call('answer', ['a', 1])
  await session.runTasks()
  assert.deepEqual(session.state.ends, [[1, 2]])
})

test('a failed step that nobody awaits causes no unhandled rejection', async t => {
  const { session, sent } = await start(t, async t => {
    void t.step('a', () => Promise.reject(new PermanentError('a bug')))
    while ((await session.query('statuses')).length === 0) await nextTurn()
    return 'ended'
  })
  await session.runTasks()
  assert.deepEqual([session.state.ends, sent.length], [['ended'], 2])
})

test('an attempt that is over runs no catch and no finally, aborts its signal, and is garbage', async t => {
  const reactions = []
  const signals = []
  const locals = []
  let hasFailed = false
  const { session } = await start(t, async t => {
    const local = {}
    locals.push(new WeakRef(local))
    signals.push(t.signal)
    try {
      await t.step('a', () => {
        if (hasFailed) return
        hasFailed = true
        throw new Error('once')
      })
      await t.waitFor('approval', day)
    } catch {
      reactions.push('catch')
    } finally {
      reactions.push(local)
    }
  })
  await session.runTasks()
  assert.deepEqual(reactions, [])
  assert.deepEqual(
    signals.map(signal => signal.aborted),
    [true, true],
  )
  await nextTurn() // the cancellation has come with the end of runTasks
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  assert.deepEqual(
    locals.map(local => local.deref()),
    [undefined, undefined],
  )
})

test('changed code holds the task, and a rollback releases it', async t => {
  const runs = []
  const step = (t, name) => t.step(name, () => runs.push(name))
  const flowWith = first => async t => {
    await first(t)
    await t.waitFor('approval', day)
    return step(t, 'ship')
  }
  const { session, deploy } = await start(t, t => step(t, 'charge').then(() => t.waitFor('approval', day)))
  await session.runTasks()
  await session.call('answer', ['approval'])
  const changes = [
    [/asks for the step "pay", but has not passed the step "charge"/, flowWith(t => step(t, 'pay'))],
    [/returns before the wait "approval"/, t => step(t, 'charge')],
    [/fails before the wait "approval"/, t => step(t, 'charge').then(() => assert.fail())],
    [/reads the session outside a step/, flowWith(t => t.state().catch(() => runs.push('catch')))],
    [/began before/, t => Promise.race([step(t, 'charge'), t.waitFor('approval', day)]).then(() => runs.push('won'))],
  ]
  for (const [reason, flow] of changes) {
    await deploy(flow)
    await session.runTasks()
    assert.match(session.tasks[0].held, reason)
  }
  await session.advance(30 * dayMs)
  assert.deepEqual([runs, session.state.ends, session.failedWork], [['charge'], [], 0])

  await deploy(flowWith(t => step(t, 'charge'))) // with a further step at the end
  await session.runTasks()
  assert.deepEqual([runs, session.state.ends], [['charge', 'ship'], [2]])
})

test('changed code follows the path that the task has taken', async t => {
  const flowWith = chooseName => async t => {
    const name = chooseName(t)
    const result = await t.step(name, () => name)
    await t.sleep('pause', dayMs)
    return [result, t.hasReached('pause'), t.hasReached('bill')]
  }
  const { session, deploy } = await start(
    t,
    flowWith(() => 'charge'),
  )
  await session.runTasks()
  await deploy(flowWith(t => (t.hasReached('charge') ? 'charge' : 'bill')))
  await session.advance(2 * dayMs)
  assert.deepEqual(session.state.ends, [['charge', true, false]])
})

test('outputs arrive once across waits', async t => {
  const { session } = await start(t, async t => {
    for (const word of ['a', 'b']) {
      await t.step(`say ${word}`, () => t.emit(word))
      await t.sleep(`after ${word}`, 1000)
    }
    await t.emit((await t.state()).count)
  })
  await session.runTasks()
  await session.advance(2000)
  assert.deepEqual(
    session.pushes.map(({ value }) => [value.index, value.value, value.discard]),
    [
      [0, 'a', undefined],
      [1, 'b', undefined],
      [2, 0, undefined],
    ],
  )
})

test('one handler cancels, starts and resolves a task, whose journal is then fresh', async t => {
  const keys = []
  const { session } = await start(t, async t => [
    await t.step('charge', s => keys.push(s.idempotencyKey)),
    await t.waitFor('approval', day),
  ])
  await session.runTasks()
  assert.deepEqual(await session.call('restart', 'yes'), {
    charge: { ok: true, value: 1 },
    approval: { ok: false, pending: true },
  })
  assert.deepEqual(await session.query('steps'), { approval: { ok: true, value: 'yes' } })
  await session.runTasks()
  assert.deepEqual(session.state.ends, [[2, 'yes']])
  assert.notEqual(keys[0], keys[1])
  assert.deepEqual(await session.query('steps'), {})
})

test('a resolve counts once in a handler that runs again, and one that is refused leaves no trace in the memory', async t => {
  const room = defineSession({
    ttlSeconds: 3600,
    state: { answers: 0, result: null },
    collections: { waits: list() },
    memory: async view => ({ answers: view.state.answers }),
    saveMemory: tx => (tx.state.answers = tx.memory.answers),
    calls: {
      start: tx => tx.startTask('flow'),
      answer(tx, wait) {
        tx.resolve('flow', wait, tx.waits.append(wait))
        return ++tx.memory.answers // the first use builds the memory, and the handler runs again
      },
    },
    tasks: { flow: task(t => t.waitFor('a', day), { done: (tx, { result }) => (tx.state.result = result) }) },
  })
  const session = new TestCluster(new Driver({ room }, false)).open('room:1')
  t.after(() => session.stop())
  await session.call('start')
  assert.equal(await session.call('answer', 'a'), 1)
  await assert.rejects(session.call('answer', 'a'), { code: 'wait_ended' })
  assert.equal(await session.call('answer', 'b'), 2)
  await session.runTasks()
  assert.deepEqual(session.state, { answers: 2, result: 1 })
})

test('each step has its own attempts and checkpoint, also across a crash', async t => {
  const seen = []
  const began = gate()
  const { session } = await start(t, async t => {
    const fail = name => async s => {
      seen.push([name, t.attempt, t.resume])
      await t.checkpoint(name)
      if (seen.length === 2) {
        began.open()
        await once(s.signal, 'abort')
      }
      throw new Error('down')
    }
    await t.step('a', fail('a'), { attempts: 2 }).catch(() => {})
    await t.step('b', fail('b'), { attempts: 2 })
  })
  await Promise.all([session.runTasks(), began.then(() => session.crash())])
  // The lost attempt does not count.
  assert.deepEqual(seen, [
    ['a', 1, undefined],
    ['a', 2, 'a'],
    ['a', 3, 'a'],
    ['b', 1, undefined],
    ['b', 2, 'b'],
  ])
})

test('the time limit applies to each step', async t => {
  const { session } = await start(
    t,
    async t => {
      for (const name of ['a', 'b', 'c']) await t.step(name, () => session.advance(900))
      return t.step('slow', () => session.advance(1001), { attempts: 1 }).catch(error => error.code)
    },
    { timeoutMs: 1000, keepsSteps: true },
  )
  await session.runTasks()
  assert.deepEqual(session.state.ends, ['task_lost'])
  assert.deepEqual(Object.values(session.state.steps).map(statusOf), ['ok', 'ok', 'ok', 'error'])
})

test('one advance runs thirty daily sleeps, but begins no other task', async t => {
  const { session } = await start(t, async t => {
    for (let i = 0; i < 30; i++) {
      await t.sleep(`day ${i}`, dayMs)
      await t.commit(`count ${i}`, 'add', 1)
    }
    return 'ended'
  })
  await session.advance(dayMs)
  assert.equal(session.tasks[0].waitsFor, undefined)
  await session.runTasks()
  await session.advance(30 * dayMs - 1)
  assert.deepEqual([session.state.count, session.tasks[0].dueMs], [29, 31 * dayMs])
  await session.advance(1)
  assert.deepEqual([session.state.count, session.state.ends], [30, ['ended']])
})

test('an advance retries the step after a wait', async t => {
  const { session } = await start(t, async t => {
    await t.sleep('pause', 1000)
    return t.step('a', () => (t.attempt < 3 ? assert.fail() : t.attempt))
  })
  await session.runTasks()
  await session.advance(1000)
  assert.deepEqual(await session.query('statuses'), ['timedOut', 'pending'])
  await session.advance(60_000)
  assert.deepEqual(session.state.ends, [3])
})

test('a deploy waits for one step at most, and apps of two versions take turns', async t => {
  const runs = []
  const flowOf = version => async t => {
    for (const name of ['a', 'b', 'c'])
      await t.step(name, async () => {
        runs.push(`${version} ${name}`)
        await deploy(flowOf(version === 'old' ? 'new' : 'old'))
      })
    return 'ended'
  }
  const { session, deploy } = await start(t, flowOf('old'), { attempts: 1 })
  await session.runTasks()
  assert.deepEqual([runs, session.state.ends], [['old a', 'new b', 'old c'], ['ended']])
})

test('100 waits in a row take 100 requests', async t => {
  const { session, sent } = await start(t, async t => {
    for (let i = 0; i < 100; i++) await t.sleep(`wait ${i}`, 1000)
    return 'ended'
  })
  await session.runTasks()
  await session.advance(100_000)
  assert.deepEqual([session.state.ends, sent.length], [['ended'], 100])
})

test('a replay takes one request for each further page', async t => {
  const { session, sent } = await start(t, async t => {
    let text = ''
    for (let i = 0; i < 12; i++) text += (await t.step(`step ${i}`, () => i.toString(16).repeat(300_000))).at(-1)
    await t.sleep('pause', 1000)
    return text
  })
  await session.runTasks()
  assert.equal(sent.splice(0).length, 2 * 12 + 1)
  assert.equal((await session.query('statuses')).length, 13)
  await session.advance(1000)
  assert.deepEqual(session.state.ends, ['0123456789ab'])
  assert.deepEqual(
    sent.map(message => message.steps),
    [['step:step 4'], ['step:step 9']],
  )
})

test('a full journal holds the task', async t => {
  const reason = await runToHold(t, async t => {
    for (let i = 0; ; i++) await t.step(`step ${i}`, () => 'x'.repeat(1_000_000)).catch(() => {})
  })
  assert.match(reason, /at most 4096 steps/)
})

test('a collection cannot hide a method of workflows', () => {
  for (const name of ['steps', 'resolve', 'step', 'all', 'commit', 'waitFor', 'sleep', 'hasReached'])
    assert.throws(() => defineSession({ ttlSeconds: 3600, collections: { [name]: list() } }), /rename the collection/)
})
