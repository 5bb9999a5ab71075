import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { EventEmitter, on } from 'node:events'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { EXPERIMENTAL_ASYNC_TOOL_EXECUTION } from '@ai-sdk/provider-utils'
import { createUIMessageStream, isStepCount, smoothStream, streamText, tool, ToolLoopAgent } from 'ai'
import { AppError, call } from 'baton-sdk'
import { defineChat, exportChat, idempotencyKeyOf, importChat } from 'baton-sdk/ai'
import { BatonChat } from 'baton-sdk/ai/react'
import { testCluster, testSession } from 'baton-sdk/testing'
import { z } from 'zod'
import { FairPool, promptBudget, smallPromptBytes } from '../dist/ai/task/budget.js'
import { splitMessage, toPassiveURL, upload } from '../dist/ai/files.js'
import { barrier, scriptedChat, summarize } from './model.js'

const message = text => ({ id: text, role: 'user', parts: [{ type: 'text', text }] })

const photo = (size, type = 'image/png') => ({
  type: 'file',
  mediaType: type,
  url: `data:${type};base64,${Buffer.alloc(size, size).toString('base64')}`,
})

function startChat(options, open = chat => testSession(chat, { id: 'chat:ada:1', identity: 'ada' })) {
  const script = scriptedChat(options)
  const session = open(script.chat)
  const messages = () => exportChat(session)
  return Object.assign(script, {
    session,
    messages,
    lines: async () => summarize(await messages()),
    /** Sends a message. `answered` resolves when the task has ended. */
    async send(text, steps, fields) {
      script.steps.push(...steps)
      await session.call('submit', { message: message(text), ...fields })
      script.answered = session.runTasks()
    },
    async turn(...args) {
      await this.send(...args).then(() => script.answered)
    },
    async shows(line) {
      while ((await this.lines()).at(-1) !== line) await sleep(5)
    },
    /** Stores the files of a message, and sends it. */
    async submit(text, parts, fields, tab = session) {
      const { item, files } = splitMessage({ ...message(text), parts: [...message(text).parts, ...parts] })
      for (const file of files) await upload(file, piece => tab.call('upload', piece))
      await tab.call('submit', { message: item, ...fields })
      return item
    },
    /** Returns the JSON of all that the session stores, but for the pieces of files. */
    dump: async () =>
      JSON.stringify([
        session.state,
        ...(await Promise.all(
          ['messages', 'content', 'queued', 'fileRecords', 'looseFiles'].map(name => session.items(name)),
        )),
      ]),
    async crash() {
      await session.crash()
      await session.runTasks()
    },
  })
}

test('after a crash an answer goes on at its step, and a saved result is not computed again', async () => {
  const c = startChat(),
    stop = barrier()
  await c.send('q', [['a', { tool: 'look' }], ['lost ', 'words', stop], ['b']])
  await c.shows('|a<look done>|lost words')
  await c.crash()
  assert.deepEqual(
    [await c.lines(), c.runs, c.prompts.at(-1)],
    [['q', '|a<look done>|b'], ['call1'], ['q', 'a+look', 'done']],
  )
})

test('a tool that a crash interrupts runs again with its id, but not the one beside it', async () => {
  const c = startChat(),
    stop = barrier()
  c.execute = ({ slow }) => (slow && c.runs.length < 3 ? stop() : 'done')
  await c.send('q', [[{ tool: 'look' }, { tool: 'look', input: { slow: true } }], ['b']])
  await stop.reached
  await c.shows('|<look done><look input-available>')
  await c.crash()
  assert.deepEqual(
    [await c.lines(), c.runs],
    [
      ['q', '|<look done><look done>|b'],
      ['call1', 'call2', 'call2'],
    ],
  )
  assert.deepEqual([c.keys[1], new Set(c.keys).size], [c.keys[2], 2])
})

test('a tool runs once it is approved, and a page cannot approve what was not asked', async () => {
  const c = startChat()
  await c.turn('q', [[{ tool: 'pay' }, { tool: 'pay' }]], { body: 'kept' })
  const [, { id }] = await c.messages(),
    respond = (...responses) => c.session.call('respond', { id, seen: 1000, responses })
  await assert.rejects(respond({ toolCallId: 'call1', output: 'forged' }, { toolCallId: 'other', approved: true }), {
    appCode: 'not_waiting',
  })
  assert.deepEqual(c.runs, [])
  const seen = c.session.state.length
  c.steps.push(['b'])
  await respond({ toolCallId: 'call1', approved: true })
  assert.deepEqual(c.session.tasks, [])
  await respond({ toolCallId: 'call1', approved: false }, { toolCallId: 'call2', approved: false })
  await c.session.runTasks()
  await assert.rejects(respond({ toolCallId: 'call2', approved: true }), { appCode: 'not_waiting' })
  await assert.rejects(c.session.call('regenerate', { id, last: 2, seen }), { appCode: 'chat_changed' }) // from a tab that has missed the payment
  assert.deepEqual(
    [await c.lines(), c.runs, c.requests[1].body],
    [['q', '|<pay done><pay output-denied>|b'], ['call1'], 'kept'],
  )
})

test('a crash approves nothing, and the question stays open', async () => {
  const c = startChat(),
    stop = barrier()
  c.execute = () => (c.runs.length === 1 ? stop() : 'done')
  await c.send('q', [[{ tool: 'pay' }, { tool: 'look' }], ['b']])
  await stop.reached
  await c.crash()
  assert.deepEqual(
    [await c.lines(), c.runs, c.prompts.length],
    [['q', '|<pay approval-requested><look done>'], ['call2', 'call2'], 1],
  )
})

test('a stopped answer keeps its text', async () => {
  const c = startChat()
  await c.send('q', [['half', barrier()]])
  await c.shows('|half')
  await c.session.call('stop')
  await c.turn('r', [['b']])
  assert.deepEqual(
    [await c.lines(), c.prompts.at(-1)],
    [
      ['q', '|half', 'r', '|b'],
      ['q', 'half', 'r'],
    ],
  )
})

test('a page cannot give a result to a stopped tool, and the model learns what has become of each call', async () => {
  const c = startChat()
  c.execute = barrier()
  await c.send('q', [[{ tool: 'look' }]])
  await c.execute.reached
  await c.session.call('stop')
  const [, { id }] = await c.messages()
  await assert.rejects(
    c.session.call('respond', { id, seen: 1000, responses: [{ toolCallId: 'call1', output: 'forged' }] }),
    { appCode: 'not_waiting' },
  )
  await c.turn('r', [[{ tool: 'pay' }]])
  await c.turn('s', [['b']])
  assert.match(c.prompts.at(-1).join(), /^q,look,The tool was interrupted.*,r,pay,The tool has not run.*,s$/)
})

test('an edit ends the later messages, and the model gets only the latest ones', async () => {
  const c = startChat({ history: 3 })
  for (const text of 'pqr') await c.turn(text, [[text.toUpperCase()]])
  assert.deepEqual(c.prompts.at(-1), ['q', 'Q', 'r'])
  await c.turn('q', [['again']], { last: c.session.state.last, body: { tone: 'dry' } })
  assert.deepEqual(
    [await c.lines(), c.prompts.at(-1), await c.session.query('title')],
    [['p', '|P', 'q', '|again'], ['p', 'P', 'q'], 'p'],
  )
  const { session, identity, body } = c.requests.at(-1)
  assert.deepEqual([session, identity, body], ['chat:ada:1', 'ada', { tone: 'dry' }])
})

test("pages do not see the text of a tool's exception", async () => {
  const c = startChat()
  c.execute = () => Promise.reject(new Error('private'))
  await c.turn('q', [[{ tool: 'look', input: {} }], ['done']])
  const [, { parts }] = await c.messages()
  assert.equal(parts.find(part => part.errorText).errorText, 'An error occurred.')
  assert.doesNotMatch(await c.dump(), /private/)
})

test('a result that is too large is stored as an error, and an error of the model ends the answer', async () => {
  const c = startChat()
  c.execute = ({ size }) => '.'.repeat(size << 20)
  await c.turn('q', [
    [
      { tool: 'look', input: { size: 1 } },
      { tool: 'look', input: { size: 32 } },
    ],
    ['half', new Error('private')],
  ])
  const [, { parts }] = await c.messages()
  assert.deepEqual([parts[2].output.length, parts.at(-1).text], [1 << 20, 'half'])
  assert.match(parts[3].errorText, /^The tool has run, but/)
  assert.equal(c.session.state.error, 'An error occurred.')
})

test('a result that is too deep for a call is stored', async () => {
  const c = startChat()
  const deep = JSON.parse(`${'['.repeat(200)}${']'.repeat(200)}`)
  c.execute = () => deep
  await c.turn('q', [[{ tool: 'look' }], ['b']])
  assert.deepEqual([(await c.messages())[1].parts[2].output, (await c.dump()).includes('['.repeat(90))], [deep, false])
})

test('calls with one id in one step have their own parts and keys, also after a crash', async () => {
  const c = startChat()
  const stop = barrier()
  c.execute = async ({ n }) => (c.runs.length === 2 ? stop() : `r${n}`)
  await c.send('q', [[1, 2, 3].map(n => ({ tool: 'look', id: 'same', input: { n } })), ['b']])
  await stop.reached
  await c.crash()
  assert.deepEqual(await c.lines(), ['q', '|<look r1><look r2><look output-error>|b'])
  assert.deepEqual([c.keys[1], new Set(c.keys).size], [c.keys[2], 2])
})

/** Starts a chat whose tool has a schema for `at`, and never ends its first `hangs` runs. `inputs` has each run's `at`. */
function startChatWithSchema(at, hangs) {
  const c = Object.assign(startChat(), { inputs: [], stops: Array.from({ length: hangs }, barrier) })
  function execute(input, options) {
    c.inputs.push(input.at)
    return c.stops[c.keys.push(idempotencyKeyOf(options, 'look')) - 1]?.() ?? 'done'
  }
  const look = tool({ inputSchema: z.object({ at }), execute })
  c.respond = options => streamText({ ...options, tools: { look, pay: look } })
  return c
}

const toDate = z.string().transform(text => new Date(text))

for (const [name, schema, at, tool = 'look'] of [
  ['makes a Date', toDate, '2026-01-01'],
  ['makes a Date, after an approval', toDate, '2026-01-01', 'pay'],
  ['multiplies', z.number().transform(euros => euros * 100), 5],
  ['has a random default', z.number().default(Math.random), undefined],
  ['shortens a large input', z.string().transform(text => text.length), '.'.repeat(1_100_000)],
]) {
  test(`an interrupted tool runs again with its key and input if its schema ${name}`, async () => {
    const c = startChatWithSchema(schema, 2)
    await c.send('q', [[{ tool, input: { at } }], ['b']])
    if (tool === 'pay') {
      await c.answered
      const [, { id }] = await c.messages()
      await c.session.call('respond', { id, seen: 1000, responses: [{ toolCallId: 'call1', approved: true }] })
      c.answered = c.session.runTasks()
    }
    for (const stop of c.stops) {
      await Promise.race([stop.reached, c.answered])
      c.answered = c.crash()
    }
    await c.answered
    assert.deepEqual([c.keys, c.inputs], [Array(3).fill(c.keys[0]), Array(3).fill(c.inputs[0])])
    assert.deepEqual(c.prompts.slice(1), [['q', tool, 'done']])
  })
}

async function continueAnswer(c) {
  const [, { id }] = await c.messages()
  await c.session.call('continue', { id, seen: c.session.state.length })
  await c.session.runTasks()
}

test('the model is not asked while an interrupted tool cannot run again', async () => {
  let factor = 100
  const schema = z.number().transform(n => n * factor)
  const c = startChatWithSchema(schema, 1)
  await c.send('q', [[{ tool: 'look', input: { at: 5 } }], ['b']])
  await c.stops[0].reached
  factor = 1000
  await c.crash()
  await continueAnswer(c)
  assert.match(c.session.state.error, /^A tool was interrupted/)
  assert.deepEqual([c.prompts.length, c.inputs], [1, [500]])
  factor = 100
  await continueAnswer(c)
  assert.deepEqual(
    [await c.lines(), c.keys],
    [
      ['q', '|<look done>|b'],
      [c.keys[0], c.keys[0]],
    ],
  )
})

test('an effect that was stopped has its key until the next message', async () => {
  const c = startChatWithSchema(z.string(), 2)
  const order = { tool: 'look', input: { at: 'tea' } }
  await c.send('q', [[order], [order]])
  await c.stops[0].reached
  await c.session.call('stop')
  void continueAnswer(c)
  await c.stops[1].reached
  await c.session.call('stop')
  await c.turn('one more', [[order], ['a']])
  assert.deepEqual(
    c.keys.map(key => c.keys.indexOf(key)),
    [0, 0, 2],
  )
  assert.throws(() => idempotencyKeyOf({ messages: [] }), /name the effect/)
})

test("the guide's payment outlasts a lost reply, and takes a new card", async () => {
  const guide = readFileSync(new URL('../../../docs/guides/ai-sdk.md', import.meta.url), 'utf8')
  const outcomes = new Map()
  let declines = 0
  let day
  const orders = { countDeclines: () => declines, raiseDeclines: (_, count) => (declines = Math.max(declines, count)) }
  const payments = {
    charge(_, { idempotencyKey }) {
      if (!outcomes.has(idempotencyKey)) outcomes.set(idempotencyKey, day === 'bad card' ? 'declined' : 'paid')
      if (day === 'lost reply') throw new Error('timed out')
      return outcomes.get(idempotencyKey)
    },
  }
  const look = new Function('tool', 'z', 'orders', 'payments', `${/const pay = .*?\n}\)/s.exec(guide)}; return pay`)(
    tool,
    z,
    orders,
    payments,
  )
  const c = startChat()
  c.respond = options => streamText({ ...options, tools: { look } })
  for (day of ['bad card', 'lost reply', 'try again'])
    await c.turn(day, [[{ tool: 'look', input: { order: '7' } }], ['a']])
  assert.deepEqual([[...outcomes.values()], (await c.lines()).at(-1)], [['declined', 'paid'], '|<look paid>|a'])
})

test('an effect has one key in each turn', async t => {
  const order = { tool: 'look', input: { effect: 'tea' } }
  const lastId = async c => (await c.messages()).at(-1).id
  const regenerate = async (c, steps) => {
    c.steps.push(...steps)
    await c.session.call('regenerate', { id: await lastId(c), last: c.session.state.last })
    await c.session.runTasks()
  }
  const again = (c, fields) => c.turn('again', [[order], ['b']], fields)
  // Each route has the first use of each run's key, whether the first run has returned or has thrown.
  const routes = {
    'a new message': [again, '01'],
    'another effect': [c => regenerate(c, [[{ ...order, input: { effect: 'milk' } }], ['b']]), '01'],
    'two in a step, and a third': [c => c.turn('r', [[order, order], [order], ['b']]), '0111'],
    'regenerate twice': [c => regenerate(c, [['b']]).then(() => regenerate(c, [[order], ['b']])), '00'],
    'regenerate, and a new message': [c => regenerate(c, [['b']]).then(() => again(c)), '01'],
    edit: [c => again(c, { replaces: 'q', last: 2 }), '01'],
    clear: [c => c.session.call('clear').then(() => again(c)), '01'],
  }
  for (const [name, [route, firstUses]] of Object.entries(routes)) {
    await t.test(name, async () => {
      for (const failures of [0, 1]) {
        const c = startChat({ history: 1 })
        c.execute = () => (c.runs.length > failures ? 'done' : Promise.reject(new Error('timed out')))
        await c.turn('q', [[order], ['a']])
        await route(c)
        assert.equal(c.keys.map(key => c.keys.indexOf(key)).join(''), firstUses)
      }
    })
  }
})

test('stopWhen sees the steps and the usage before a crash, also if the app has its own onStepStart', async () => {
  for (const own of [{}, { onStepStart() {} }]) {
    const usages = []
    const c = startChat({
      stopWhen: [isStepCount(2), ({ steps }) => void usages.push(steps.map(step => step.usage.inputTokens))],
    })
    const stop = barrier()
    c.execute = () => (c.runs.length === 2 ? stop() : 'done')
    c.respond = options => streamText({ ...options, ...own })
    await c.send('q', [[{ tool: 'look' }], [{ tool: 'look' }], ['too much']])
    await stop.reached
    await c.crash()
    assert.deepEqual(
      [await c.lines(), usages.at(-1)],
      [
        ['q', '|<look done>|<look done>'],
        [7, 7],
      ],
    )
  }
})

test('a part that an interrupted tool has written beside another is there once', async () => {
  const c = startChat()
  const stop = barrier()
  c.respond = options =>
    createUIMessageStream({
      execute({ writer }) {
        c.execute = async ({ n }) => {
          writer.write({ type: 'data-progress', data: n })
          return n === 2 && c.runs.length < 3 ? stop() : sleep(1, 'done')
        }
        writer.merge(streamText(options).toUIMessageStream())
      },
    })
  await c.send('q', [[1, 2].map(n => ({ tool: 'look', input: { n } })), ['b']])
  await c.shows('|<look done><look input-available><progress undefined><progress undefined>')
  await c.crash()
  assert.deepEqual(
    (await c.messages())[1].parts.flatMap(part => part.data ?? []),
    [1, 2],
  )
})

/** Each returns the stream of a route that has a callback `onEnd`, or its like. */
const routes = {
  onEnd: (options, onEnd) => streamText(options).toUIMessageStream({ onEnd }),
  onStepEnd: (options, onStepEnd) => streamText(options).toUIMessageStream({ onStepEnd }),
  originalMessages: (options, onEnd, { messages }) =>
    streamText(options).toUIMessageStream({ onEnd, originalMessages: messages }),
  'onFinish of a wrapper': (options, onFinish) =>
    createUIMessageStream({ onFinish, execute: ({ writer }) => writer.merge(streamText(options).toUIMessageStream()) }),
  'onEnd within a wrapper': (options, onEnd) =>
    createUIMessageStream({ execute: ({ writer }) => writer.merge(streamText(options).toUIMessageStream({ onEnd })) }),
  'an agent': async ({ model, tools, ...turn }, onEnd) =>
    (await new ToolLoopAgent({ model, tools }).stream(turn)).toUIMessageStream({ onEnd }),
}

/** Crashes a route while two tools run. One of them then fails. It resolves to the chat, and the messages that the callback has got. */
async function crashInTools(route, own, error = null) {
  const c = startChat()
  const stop = barrier()
  const ends = []
  c.execute = async ({ fails }) => {
    if (c.runs.length === 2) return stop()
    if (c.runs.length === 1) return stop.released
    return fails ? Promise.reject(new Error('private')) : sleep(5, 'done')
  }
  c.respond = (options, request) => route({ ...options, ...own }, end => void ends.push(end.responseMessage), request)
  await c.send('q', [[{ tool: 'look' }, { tool: 'look', input: { fails: true } }], ['b']])
  await stop.reached
  await c.crash()
  assert.deepEqual(
    [c.session.state.error, c.prompts.length, c.keys.slice(2)],
    [error, error ? 1 : 2, c.keys.slice(0, 2)],
  )
  return { c, ends }
}

test('a route with onEnd survives a crash in a tool', async t => {
  for (const [name, route] of Object.entries(routes)) {
    await t.test(name, async () => {
      const { c, ends } = await crashInTools(route)
      assert.deepEqual(await c.lines(), ['q', '|<look done><look output-error>|b'])
      assert.match(summarize(ends).at(-1), /<look done><look output-error>\|b$/)
    })
    await t.test(`${name}, with a transform of its own`, async () => {
      const { c } = await crashInTools(route, { experimental_transform: smoothStream({ delayInMs: null }) })
      assert.deepEqual(await c.lines(), ['q', '|<look done><look output-error>|b'])
    })
  }
})

test('if a route hides the results of resumed tools, the answer fails', async () => {
  const error = 'A tool was interrupted, and cannot run again. It may have taken effect.'
  await crashInTools(routes.onEnd, { experimental_transform: [], onToolExecutionEnd() {} }, error)
})

test('an asynchronous tool ends within its step, or else the answer fails', async () => {
  const wait = {
    type: 'provider',
    id: 'anthropic.wait',
    args: {},
    inputSchema: z.looseObject({}),
    [EXPERIMENTAL_ASYNC_TOOL_EXECUTION]: {
      getRunningResult: () => ({ text: 'running', providerOptions: {} }),
      getWaitTimeoutMs: () => undefined,
      getWaitResult: () => 'waited',
      canSendResults: () => true,
    },
  }
  const answer = async own => {
    const c = startChat()
    c.respond = options => streamText({ ...options, tools: { ...options.tools, wait }, ...own })
    await c.turn('q', [[{ tool: 'look' }], ['a'], ['b']])
    return c
  }
  assert.deepEqual(await (await answer({})).lines(), ['q', '|<look done>|a'])
  assert.equal((await answer({ stopWhen: isStepCount(9) })).session.state.error, 'The answer has failed.')
})

/** Starts a chat whose state lists the outcome and the input tokens of each end. A step has 7. */
function startMeteredChat(check = () => {}) {
  const c = startChat({
    state: { ends: [] },
    onAnswerEnd(tx, end) {
      check(end)
      tx.state.ends.push(`${end.outcome} ${end.usage.inputTokens}`)
    },
  })
  return Object.assign(c, { ends: () => c.session.state.ends })
}

test('onAnswerEnd has the usage of an answer that finishes, waits, fails or meets a crash', async () => {
  const seen = []
  const c = startMeteredChat(end => seen.push(end))
  await c.turn('p', [[{ tool: 'look' }], [{ tool: 'pay' }]], {})
  const [, { id }] = await c.messages()
  c.steps.push(['P'])
  await c.session.call('respond', { id, seen: 1000, responses: [{ toolCallId: 'call2', approved: true }] })
  await c.session.runTasks()
  await c.turn('q', [[{ tool: 'look' }], [() => Promise.reject(new AppError('no_model', 'Choose a model.'))]])
  const stop = barrier()
  c.execute = () => (c.runs.length === 4 ? stop() : 'done')
  await c.send('r', [[{ tool: 'look' }], ['R']])
  await stop.reached
  await c.crash()
  await c.session.call('stop')
  assert.deepEqual(c.ends(), ['waiting 14', 'finished 7', 'failed 7', 'finished 14'])
  assert.deepEqual([seen[0].id, seen[1].id, seen[2].error], [id, id, 'Choose a model.'])
})

test('onAnswerEnd runs once, however a user ends an answer', async t => {
  const requests = {
    stop: () => ['stop'],
    'stop in a full chat': () => ['stop', { isFull: true }],
    edit: () => ['submit', { message: message('r'), replaces: 'q', last: 2, needsAnswer: false }],
    regenerate: id => ['regenerate', { id, last: 2 }],
    remove: id => ['remove', { ids: [id] }],
    clear: () => ['clear'],
  }
  for (const [name, request] of Object.entries(requests)) {
    await t.test(name, async () => {
      const c = startMeteredChat()
      c.execute = barrier()
      await c.send('q', [[{ tool: 'look' }], ['b']])
      await c.execute.reached
      await c.session.call(...request((await c.messages())[1].id))
      await c.answered
      await c.session.advance(1)
      assert.deepEqual(c.ends(), name === 'regenerate' ? ['stopped 7', 'finished 7'] : ['stopped 7'])
    })
  }
})

test('destroy needs the permission close, and bills an answer that runs or whose end was postponed', async () => {
  for (const isPostponed of [false, true]) {
    const c = startChat({ onAnswerEnd: (tx, { usage }) => tx.send('account:ada').bill(usage.inputTokens) })
    c.execute = barrier()
    await c.send('q', [[{ tool: 'look' }], ['b']])
    await c.execute.reached
    await assert.rejects((await c.session.join('bob')).call('destroy'), { code: 'permission_denied' })
    const ada = await c.session.joinAs('ada')
    if (isPostponed) await ada.call('stop', { isFull: true })
    await ada.call('destroy')
    await c.answered
    assert.deepEqual([c.session.closed, c.session.messages.map(({ input }) => input)], [true, [7]])
  }
})

test('an onAnswerEnd that keeps failing neither blocks its chat nor loses the usage', async () => {
  let isBroken = true
  const c = startMeteredChat(() => assert.ok(!isBroken, 'a bug'))
  await c.turn('p', [['P']])
  await assert.rejects(c.session.advance(600_000), /a bug/)
  isBroken = false
  await c.turn('q', [['Q']])
  await c.session.retryFailures()
  assert.deepEqual(c.ends(), ['finished 7', 'failed 7'])
})

test('a back end and an alarm start answers, which wait for an approval', async () => {
  const c = startChat(
    {
      calls: { plan: (tx, text) => tx.setAlarm('remind', { afterMs: 1000, input: text }) },
      alarms: { remind: (tx, text) => tx.send(tx.session).startAnswer({ text, metadata: 'alarm' }) },
      onRequest: (_, { type }) => assert.equal(type, 'respond'),
    },
    chat => testCluster({ chat }).open('chat:ada:1', { identity: 'ada' }),
  )
  await assert.rejects((await c.session.joinAs('ada')).call('startAnswer', {}), { code: 'permission_denied' })
  await assert.rejects(c.session.call('startAnswer', { text: 7 }), { code: 'bad_payload' })
  c.steps.push([{ tool: 'pay' }], ['P'], ['Q'], ['more'])
  await c.session.call('startAnswer', { text: 'p', body: 'brief', identity: 'bob' })
  await assert.rejects(c.session.call('startAnswer'), { appCode: 'answer_running' })
  await c.session.runTasks()
  await assert.rejects(c.session.call('startAnswer'), { appCode: 'answer_waiting' })
  await c.session.call('plan', 'q')
  await c.session.advance(1000)
  const [, { id }] = await c.messages()
  await c.session.call('respond', { id, seen: 1000, responses: [{ toolCallId: 'call1', approved: true }] })
  await c.session.runTasks()
  await c.session.call('startAnswer')
  await c.session.runTasks()
  assert.deepEqual(await c.lines(), ['p', '|<pay done>|P', 'q', '|Q', '|more'])
  assert.deepEqual(
    [c.requests[0].identity, c.requests[0].body, (await c.messages())[2].metadata],
    ['bob', 'brief', 'alarm'],
  )
})

test("a chat's onFailure gets the app's alarms", async () => {
  const c = startChat({
    state: { failed: '' },
    calls: { plan: tx => tx.setAlarm('remind', { afterMs: 0 }) },
    alarms: { remind: () => assert.fail(new AppError('too_late')) },
    onFailure: (tx, { name }) => void (tx.state.failed = name),
  })
  await c.session.call('plan')
  await c.session.advance(600_000)
  assert.equal(c.session.state.failed, 'remind')
  assert.throws(() => defineChat(streamText, { alarms: { sweep() {} } }), /rename yours/)
})

test('only a broken response is asked for again, and only so often', async t => {
  const broken = new TypeError('terminated')
  const cases = [
    [broken, 3, /cut off/],
    [new Error('private'), 1, /^The answer has failed.$/],
    [new AppError('no_model', 'Choose a model.'), 1, /^Choose a model.$/],
  ]
  for (const [error, requests, text] of cases) {
    const c = startChat()
    await c.turn('q', Array(5).fill(['half', () => sleep(1), () => Promise.reject(error)]))
    assert.deepEqual([await c.lines(), c.prompts.length], [['q', '|half'], requests])
    assert.match(c.session.state.error, text)
  }
  // The timer of an answer's deadline does not keep the process alive, and nothing else is pending while the model hangs.
  const keepAlive = setInterval(() => {}, 1000)
  t.after(() => clearInterval(keepAlive))
  const slow = startChat({ timeoutMs: 1 })
  slow.respond = barrier()
  await slow.turn('q', [])
  assert.deepEqual([slow.session.state.error, slow.requests.length], ['The answer has taken too long.', 1])
})

const overloaded = Object.assign(new Error('overloaded'), { isRetryable: true })

test("a provider's passing error takes its step back", async () => {
  const check = async (route, ...wasted) => {
    const c = startChat()
    c.respond = route
    await c.turn('q', [[{ tool: 'look' }], ['half', overloaded], ...wasted, ['b']])
    assert.deepEqual([await c.lines(), c.runs, c.session.state.error], [['q', '|<look done>|b'], ['call1'], null])
  }
  for (const route of Object.values(routes)) await check((options, request) => route(options, () => {}, request))
  const withRetries = options => streamText({ ...options, streamRetries: 1 })
  await Promise.all([check(withRetries, ['whole']), check(withRetries, [{ tool: 'look' }])])

  const c = startChat()
  await c.turn('q', Array(5).fill(['half', overloaded]))
  assert.deepEqual([c.prompts.length, c.session.state.error], [3, "The model's response was cut off."])
})

test("a retry continues a failed answer, with its tools' results and keys", async t => {
  const retries = {
    continue: (c, id) => c.session.call('continue', { id, seen: c.session.state.length }),
    regenerate: (c, id) => c.session.call('regenerate', { id, last: 2 }),
    'regenerate from the question': c => c.session.call('regenerate', { id: 'q', last: 2 }),
    async 'regenerate after a further message'(c, id) {
      await c.turn('r', [['R']])
      await c.session.call('regenerate', { id, last: c.session.state.last, body: 'kept' })
    },
  }
  for (const [name, request] of Object.entries(retries)) {
    await t.test(name, async () => {
      const c = startMeteredChat()
      const retry = async step => {
        await request(c, (await c.messages())[1].id)
        await c.session.call('regenerate', { id: 'q', last: 2 }) // from a second tab
        c.steps.push(step)
        await c.session.runTasks()
      }
      // The stream fails while the second tool runs.
      let stream
      c.respond = options =>
        streamText(options)
          .toUIMessageStream()
          .pipeThrough(new TransformStream({ start: s => void (stream = s) }))
      c.execute = () => (c.runs.length === 2 ? stream.error(new Error('private')) : 'done')
      await c.turn('q', [[{ tool: 'look' }], [{ tool: 'look' }]], { body: 'kept' })
      assert.deepEqual(await c.lines(), ['q', '|<look done>|<look output-error>'])
      await retry(['half', new Error('private')])
      await retry(['b'])
      assert.deepEqual(await c.lines(), ['q', '|<look done>|<look done>|b'])
      assert.deepEqual([c.runs, c.keys[2]], [['call1', 'call2', 'call2'], c.keys[1]])
      assert.deepEqual([c.ends().at(-1), c.requests.at(-1).body], ['finished 7', 'kept'])
    })
  }
})

/** Opens a page whose answer has failed after a tool. A reply comes when the answer has ended, unless `line.error` is set. */
async function openFailedPage(t) {
  const c = startChat()
  await c.turn('q', [[{ tool: 'look' }], [new Error('private')], ['b'], [{ tool: 'look' }], ['again']])
  const line = new EventEmitter()
  const session = {
    query: (name, input) => c.session.query(name, input),
    snapshot: async (name, input) => ({ value: await c.session.query(name, input) }),
    async *pushes({ signal }) {
      for await (const [topic] of on(line, 'push', { signal })) yield { topic }
    },
    async call(name, input) {
      const reply = await c.session.call(name, input)
      await c.session.runTasks()
      if (line.error) throw line.error
      return reply
    },
  }
  const page = new BatonChat({ session: () => session }, 'chat:ada:1')
  t.after(page.follow())
  while (!page.error) await sleep(5)
  return { c, page, line }
}

for (const method of ['regenerate', 'sendMessage']) {
  test(`a double click on ${method} retries once`, async t => {
    const { c, page } = await openFailedPage(t)
    await Promise.all([page[method](), page[method]()])
    assert.deepEqual([await c.lines(), page.status], [['q', '|<look done>|b'], 'ready'])
    await page[method]()
    assert.deepEqual(c.runs, ['call1', 'call2'])
  })

  test(`the error of ${method} goes when the page sees that the retry has arrived`, async t => {
    for (const clicks of [1, 2]) {
      const { c, page, line } = await openFailedPage(t)
      line.error = Object.assign(new Error('the reply is lost'), { code: 'deadline_exceeded' })
      for (let i = 0; i < clicks; i++) await page[method]()
      assert.equal(page.status, 'error')
      line.emit('push', 'changed')
      while (summarize(page.messages)[1] !== '|<look done>|b') await sleep(5)
      assert.deepEqual([page.status, c.runs], ['ready', ['call1']])
    }
  })
}

test('a retry runs the call that was approved before the failure, and not the one that was denied', async () => {
  const c = startChat()
  await c.turn('q', [[{ tool: 'pay' }, { tool: 'pay' }], ['b']])
  const [, { id }] = await c.messages()
  const responses = [true, false].map((approved, i) => ({ toolCallId: `call${i + 1}`, approved }))
  c.respond = () => assert.fail('a bug')
  await c.session.call('respond', { id, seen: 1000, responses })
  await c.session.runTasks()
  c.respond = streamText
  await c.session.call('regenerate', { id, last: 2 })
  await c.session.runTasks()
  assert.deepEqual([await c.lines(), c.runs], [['q', '|<pay done><pay output-denied>|b'], ['call1']])
})

test('messages wait in a bounded queue, which an open question holds and an expulsion thins', async t => {
  t.mock.method(console, 'warn', () => {})
  const c = startChat({ authorize: () => 'call', calls: { ban: (tx, user) => tx.expel(user) } })
  const [bob, eve] = await Promise.all(['bob', 'eve'].map(user => c.session.joinAs(user)))
  const hold = barrier()
  await c.send('p', [[hold, { tool: 'pay' }], ['P'], ['R'], ['S']])
  await hold.reached
  for (let i = 0; i < 8; i++) await c.submit(`q${i}`, i === 0 ? [photo(50_000)] : [], {}, eve)
  await assert.rejects(c.submit('q8', [], {}, eve), { appCode: 'queue_full' })
  for (const text of 'rsr') await c.submit(text, [], {}, bob)
  await assert.rejects(bob.call('submit', { message: { ...message('other'), id: 'r' } }), { appCode: 'duplicate_id' })
  await c.session.call('ban', 'eve')
  hold.release()
  await c.answered
  assert.equal((await c.session.query('status', { limit: 1 })).queue.length, 10)
  await c.session.call('respond', {
    id: (await c.messages())[1].id,
    seen: 1000,
    responses: [{ toolCallId: 'call1', approved: true }],
  })
  await c.session.runTasks()
  await c.session.advance(1)
  assert.deepEqual([await c.lines(), c.requests.at(-1).identity], [['p', '|<pay done>|P', 'r', '|R', 's', '|S'], 'bob'])
  assert.deepEqual(
    [await c.session.items('queued'), await c.session.items('filePieces'), c.session.alarms],
    [[], [], []],
  )
})

test('what is edited out or removed is gone at once, and its bytes follow', async () => {
  const c = startChat()
  c.steps.push(['secret answer'], ['Q'], ['R'], ['again'])
  const secret = await c.submit('secret', [photo(9 << 20), photo(40_000)], { body: 'secret body' })
  const [large, small] = secret.batonFiles
  await c.session.runTasks()
  assert.deepEqual(c.prompts[0], [`secret+${((9 << 20) / 3) * 4} characters+53336 characters`])
  await assert.rejects(c.session.call('submit', { message: secret, last: 1 }), { appCode: 'chat_changed' })
  await c.session.call('submit', {
    message: { ...secret, parts: [...message('q').parts, secret.parts[2]], batonFiles: [small] },
    last: 2,
  })
  assert.equal(await c.session.query('file', { id: large.id, index: 0 }), null)
  await c.session.runTasks()
  await c.session.advance(1)
  assert.deepEqual(
    [
      (await c.dump()).replaceAll('"id":"secret"', '').includes('secret'),
      (await c.session.items('filePieces')).length,
      c.session.state.title,
    ],
    [false, 1, 'q'],
  )
  await c.turn('r', [])
  await c.session.call('remove', { ids: ['secret', 'unknown'] })
  await c.session.call('regenerate', { id: 'r', last: c.session.state.last })
  await c.session.runTasks()
  assert.deepEqual(
    [await c.lines(), c.prompts.at(-1), await c.session.items('filePieces')],
    [['|Q', 'r', '|again'], ['Q', 'r'], []],
  )
  await c.session.call('clear')
  assert.deepEqual(
    [await c.lines(), await c.session.items('content'), await c.session.items('messages'), c.session.state.title],
    [[], [], [], ''],
  )
})

test('a file without a message is not served, and is deleted after an hour', async t => {
  const { session } = startChat()
  const {
    files: [file],
  } = splitMessage({ parts: [photo(500_000)] })
  await upload(file, piece => session.call('upload', piece))
  assert.equal(await session.query('file', { id: file.ref.id, index: 0 }), null)
  const now = Date.now()
  t.mock.method(Date, 'now', () => now + 3_600_000)
  await session.advance(3_600_000)
  assert.deepEqual(
    [await session.items('filePieces'), await session.items('fileRecords'), session.alarms],
    [[], [], []],
  )
})

test('no file is active content', () => {
  const urls = [
    'data:text/html,a',
    'DATA:image/svg+xml;charset=utf-8;base64,YQ==',
    'javascript:void 0',
    'data:image/png;base64,YQ==',
    'https://example.com/a.html',
  ]
  assert.deepEqual(urls.map(toPassiveURL), [
    'data:application/octet-stream,a',
    'data:application/octet-stream;base64,YQ==',
    'about:blank',
    urls[3],
    urls[4],
  ])
})

test('an app has its own handlers, and a refusal of its hook changes nothing', async () => {
  const c = startChat({
    state: { credit: 1 },
    calls: {
      rename(tx, title) {
        tx.state.title = title
      },
      charge: call(
        (tx, n) => {
          tx.state.credit += n
        },
        { internal: true },
      ),
    },
    onRequest(tx, { type }) {
      if (type !== 'clear' && --tx.state.credit < 0) throw new AppError('no_credit')
    },
  })
  await c.session.call('rename', 'mine')
  await c.turn('p', [['P']])
  const before = await c.dump()
  for (const [name, input] of [
    ['submit', { message: message('q') }],
    ['regenerate', { id: 'p', last: 2 }],
    ['remove', { ids: ['p'] }],
  ]) {
    await assert.rejects(c.session.call(name, input), { appCode: 'no_credit' })
  }
  assert.equal(await c.dump(), before)
  await c.session.call('charge', 1)
  c.respond = async (options, { call, state }) => (await call('charge', state.title.length), streamText(options))
  await c.turn('p', [['again']], { last: c.session.state.last })
  assert.deepEqual([c.session.state.title, c.session.state.credit], ['mine', 4])
  assert.throws(() => defineChat(streamText, { calls: { stop() {} } }), /rename yours/)
  assert.throws(() => defineChat(streamText, { onJoin() {} }), /no option "onJoin"/)
})

test('an import is exported as it was, can be repeated, and its open question can be answered', async () => {
  const c = startChat()
  const rows = Array(3).fill({
    type: 'tool-look',
    toolCallId: 'a',
    state: 'output-available',
    input: {},
    output: Array(9000).fill('.'.repeat(150)),
  })
  const history = [
    { id: 'hello', role: 'assistant', parts: [{ type: 'text', text: 'Hello' }] },
    { id: 'q', role: 'user', metadata: { at: 1 }, parts: [{ type: 'text', text: 'q' }, photo(2 << 20)] },
    {
      id: 'a',
      role: 'assistant',
      metadata: { at: 2 },
      parts: [
        ...rows,
        photo(1 << 20),
        { type: 'step-start' },
        { type: 'tool-pay', toolCallId: 'b', state: 'approval-requested', input: {}, approval: { id: 'x' } },
      ],
    },
  ]
  let calls = 0
  const failing = {
    query: (...args) => c.session.query(...args),
    call: (name, input) =>
      name === 'append' && ++calls === 5 ? Promise.reject(new Error('lost')) : c.session.call(name, input),
  }
  await assert.rejects(importChat(failing, history), /lost/)
  await importChat(c.session, history)
  await importChat(c.session, history)
  assert.deepEqual([await c.messages(), c.prompts, c.session.state.title], [history, [], 'q'])
  c.steps.push(['b'])
  await c.session.call('respond', { id: 'a', seen: 1000, responses: [{ toolCallId: 'b', approved: true }] })
  await c.session.runTasks()
  assert.deepEqual([c.runs, c.prompts[0][0], (await c.messages())[2].parts.at(-1).text], [['b'], 'Hello', 'b'])
})

test('only its user may use a chat, and only with messages of a user', async () => {
  const { session } = startChat(),
    ada = await session.joinAs('ada'),
    file = { type: 'file', mediaType: 'image/png', url: '/cat.png' }
  const id = '0'.repeat(32)
  const hidden = { ...message(`baton-file:${id}`), id: 'q', batonFiles: [{ id, size: 3, prefix: 'data:;base64,' }] }
  await assert.rejects(session.joinAs('eve'), { code: 'permission_denied' })
  await assert.rejects(ada.call('save', { at: 0, chunks: [] }), { code: 'permission_denied' })
  for (const bad of [
    null,
    { ...message('q'), role: 'system' },
    { ...message('q'), parts: 7 },
    { ...message('q'), parts: [file] },
    hidden,
  ]) {
    await assert.rejects(ada.call('submit', { message: bad }), { code: 'bad_payload' })
  }
  await assert.rejects(ada.call('append', { id: 'a', role: 'system', from: 0, items: [] }), {
    code: 'permission_denied',
  })
})

test('what a page says about a chat never makes a stopped tool run again', async () => {
  const c = startChat()
  c.execute = barrier()
  await c.send('q', [[{ tool: 'look' }], ['b']])
  await c.execute.reached
  await c.session.call('stop', { isFull: true })
  c.execute = () => 'done'
  const [, { id }] = await c.messages(),
    seen = c.session.state.length
  await assert.rejects(c.session.call('continue', { id, seen: String(seen) }), { code: 'bad_payload' })
  await c.session.call('continue', { id, seen })
  await c.session.runTasks()
  assert.deepEqual([await c.lines(), c.runs], [['q', '|<look output-error>|b'], ['call1']])
})

test('an answer that was stopped without its end takes no approval', async () => {
  const c = startChat()
  c.execute = barrier()
  await c.send('q', [[{ tool: 'pay' }, { tool: 'look' }]])
  await c.execute.reached
  await c.session.call('stop', { isFull: true })
  const [, { id }] = await c.messages()
  await assert.rejects(
    c.session.call('respond', { id, seen: 1000, responses: [{ toolCallId: 'call1', approved: true }] }),
    { appCode: 'not_waiting' },
  )
})

test('users take turns at a pool, and none holds more than half of it', async () => {
  const pool = new FairPool(100),
    leases = new Map(),
    stopped = new AbortController()
  const ask = (name, bytes, signal = new AbortController().signal) =>
    pool.acquire(name[0], bytes, signal).then(lease => leases.set(name, lease))
  const holders = () => sleep(0).then(() => [...leases.keys()].join(' '))
  const release = name => {
    leases.get(name).release()
    leases.delete(name)
  }
  for (const name of ['e1', 'e2', 'e3', 'a1']) void ask(name, 40)
  const given = ask('x1', 50, stopped.signal)
  void ask('b1', 30)
  void ask('c1', 10) // it would fit, but must not pass the larger ones
  assert.equal(await holders(), 'e1 a1')
  stopped.abort(new Error('stopped'))
  await assert.rejects(given, /stopped/)
  release('e1')
  assert.equal(await holders(), 'a1 e2')
  release('e2')
  assert.equal(await holders(), 'a1 b1 c1')
  leases.get('a1').shrink(20)
  assert.equal(await holders(), 'a1 b1 c1 e3')
})

test("a large prompt waits for its user's share, and holds up no other user", async t => {
  const [ada, bob] = ['ada', 'bob'].map(identity =>
    startChat({}, chat => testSession(chat, { id: `chat:${identity}:2`, identity })),
  )
  const share = await promptBudget.acquire('user ada', promptBudget.promptBytesMax, new AbortController().signal)
  t.after(() => share.release())
  const acquire = t.mock.method(promptBudget, 'acquire')
  for (const c of [ada, bob]) {
    c.steps.push(['a'])
    await c.submit('q', [photo(smallPromptBytes)])
    c.answered = c.session.runTasks()
  }
  await bob.answered
  while (acquire.mock.callCount() < 4) await sleep(5)
  assert.deepEqual([ada.prompts.length, bob.prompts.length], [0, 1])
  share.release()
  await ada.answered
  assert.equal((await ada.lines()).at(-1), '|a')
})

test('a prompt that can never fit fails only its own answer', async t => {
  t.mock.getter(promptBudget, 'promptBytesMax', () => 1 << 20)
  t.mock.method(console, 'warn', () => {})
  const manyValues = { type: 'data-list', data: Array(50_000).fill({}) }
  for (const parts of [Array(20).fill(photo(64 << 10)), [manyValues]]) {
    const c = startChat()
    await c.submit('q', parts)
    await c.session.runTasks()
    assert.match(c.session.state.error, /too large for an answer/)
    await c.session.call('clear')
    await c.turn('r', [['a']])
    assert.deepEqual(c.prompts, [['r']])
  }
})

test('a chat belongs to its opener, or else to the one user whom its id names', async () => {
  const denied = { code: 'permission_denied' }
  const cluster = testCluster({
    chat: defineChat(streamText),
    custom: defineChat(streamText, { authorizeOpen: () => false }),
  })
  for (const [id, opener, owner, other] of [
    ['chat:ada:1', undefined, 'ada', 'bob'],
    ['chat:org%3Aada:1', undefined, 'org:ada', 'org'],
    ['chat:ada:note:1', undefined, 'ada', 'ada:note'],
    ['chat:100%:1', undefined, undefined, '100%'],
    ['chat:ada:2', 'bob', 'bob', 'ada'],
    ['chat:ada:old:1', 'ada', 'ada', 'ada:old'],
    ['chat:ada', undefined, undefined, 'ada'],
    ['custom:ada:1', undefined, undefined, 'ada'],
  ]) {
    const session = cluster.open(id, { identity: opener })
    if (owner) await session.joinAs(owner)
    await assert.rejects(session.joinAs(other), denied, id)
  }
  await assert.rejects(cluster.joinAs('chat:org%3Aada:2', 'org', { open: true }), { code: 'unknown_session' })
  await cluster.joinAs('chat:org%3Aada:2', 'org:ada', { open: true })
})

test("a user has the chat that another user's message has opened", async () => {
  const calls = { notify: (tx, id) => void tx.send(id, { open: true }).startAnswer({ text: 'news' }) }
  const cluster = testCluster({ chat: defineChat(streamText, { calls }) })
  const bob = await cluster.joinAs('chat:bob:1', 'bob', { open: true })
  await bob.call('notify', 'chat:ada:inbox')
  await cluster.joinAs('chat:ada:inbox', 'ada')
  await assert.rejects(cluster.joinAs('chat:ada:inbox', 'bob'), { code: 'permission_denied' })
})

test("a tool's exception is in the chat, unless the stream's onError hides it", async () => {
  for (const [options, isShown] of [
    [{}, true],
    [{ onError: () => 'hidden' }, false],
  ]) {
    const c = startChat()
    c.execute = () => Promise.reject(new Error('secret'))
    c.respond = turn => streamText(turn).toUIMessageStream(options)
    await c.turn('q', [[{ tool: 'look' }], ['b']])
    assert.equal((await c.dump()).includes('secret'), isShown)
  }
})
