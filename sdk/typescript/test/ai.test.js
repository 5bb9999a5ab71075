import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { testSession } from 'baton-sdk/testing'
import { toMessage } from '../dist/ai/chunks.js'
import { barrier, scriptedChat, summarize } from './model.js'

const message = text => ({ id: text, role: 'user', parts: [{ type: 'text', text }] })

function startChat(options) {
  const script = scriptedChat(options), session = testSession(script.chat, { id: 'chat:ada:1', identity: 'ada' })
  async function read(entry) {
    const content = []
    for (let more = true, items; more; content.push(...items)) ({ items, more } = await session.query('content', { number: entry.number, from: content.length }))
    return toMessage(entry, content)
  }
  const messages = async () => Promise.all((await session.query('entries', { limit: 100 })).map(read))
  return Object.assign(script, {
    session,
    messages,
    lines: async () => summarize(await messages()),
    /** Sends a message. `answered` resolves when the task has ended. */
    async send(text, steps, fields) {
      script.steps.push(...steps)
      await session.call('send', { message: message(text), ...fields })
      script.answered = session.runTasks()
    },
    async turn(...args) { await this.send(...args).then(() => script.answered) },
    async shows(line) { while ((await this.lines()).at(-1) !== line) await sleep(5) },
    async crash() {
      await session.crash()
      await session.runTasks()
    },
  })
}

test('after a crash an answer goes on at its step, and a saved result is not computed again', async () => {
  const c = startChat(), stop = barrier()
  await c.send('q', [['a', { tool: 'look' }], ['lost ', 'words', stop], ['b']])
  await c.shows('|a<look done>|lost words')
  await c.crash()
  assert.deepEqual([await c.lines(), c.runs, c.prompts.at(-1)], [['q', '|a<look done>|b'], ['call1'], ['q', 'a+look', 'done']])
})

test('a tool that a crash interrupts runs again with its id, but not the one beside it', async () => {
  const c = startChat(), stop = barrier()
  c.execute = ({ slow }) => slow && c.runs.length < 3 ? stop() : 'done'
  await c.send('q', [[{ tool: 'look' }, { tool: 'look', input: { slow: true } }], ['b']])
  await stop.reached
  await c.shows('|<look done><look input-available>')
  await c.crash()
  assert.deepEqual([await c.lines(), c.runs], [['q', '|<look done><look done>|b'], ['call1', 'call2', 'call2']])
})

test('a tool runs once it is approved, and a page cannot approve what was not asked', async () => {
  const c = startChat()
  await c.turn('q', [[{ tool: 'pay' }, { tool: 'pay' }]], { body: 'kept' })
  const [, { id }] = await c.messages(), respond = (...responses) => c.session.call('respond', { id, seen: 1000, responses })
  await assert.rejects(respond({ toolCallId: 'call1', output: 'forged' }, { toolCallId: 'other', approved: true }), { appCode: 'not_waiting' })
  assert.deepEqual(c.runs, [])
  c.steps.push(['b'])
  await respond({ toolCallId: 'call1', approved: true })
  assert.deepEqual(c.session.tasks, [])
  await respond({ toolCallId: 'call1', approved: false }, { toolCallId: 'call2', approved: false })
  await c.session.runTasks()
  await assert.rejects(respond({ toolCallId: 'call2', approved: true }), { appCode: 'not_waiting' })
  assert.deepEqual([await c.lines(), c.runs, c.requests[1].body], [['q', '|<pay done><pay output-denied>|b'], ['call1'], 'kept'])
})

test('a crash approves nothing', async () => {
  const c = startChat(), stop = barrier()
  c.execute = () => c.runs.length === 1 ? stop() : 'done'
  await c.send('q', [[{ tool: 'pay' }, { tool: 'look' }], ['b']])
  await stop.reached
  await c.crash()
  assert.deepEqual(c.runs, ['call2', 'call2'])
})

test('a stopped answer keeps its text, and only one answer runs', async () => {
  const c = startChat()
  await c.send('q', [['half', barrier()]])
  await c.shows('|half')
  await assert.rejects(c.session.call('send', { message: message('early') }), { appCode: 'answer_running' })
  await c.session.call('stop')
  await c.turn('r', [['b']])
  assert.deepEqual([await c.lines(), c.prompts.at(-1)], [['q', '|half', 'r', '|b'], ['q', 'half', 'r']])
})

test('a page cannot give a result to a stopped tool, and the model learns what has become of each call', async () => {
  const c = startChat()
  c.execute = barrier()
  await c.send('q', [[{ tool: 'look' }]])
  await c.execute.reached
  await c.session.call('stop')
  const [, { id }] = await c.messages()
  await assert.rejects(c.session.call('respond', { id, seen: 1000, responses: [{ toolCallId: 'call1', output: 'forged' }] }), { appCode: 'not_waiting' })
  await c.turn('r', [[{ tool: 'pay' }]])
  await c.turn('s', [['b']])
  assert.match(c.prompts.at(-1).join(), /^q,look,The tool was interrupted.*,r,pay,The tool has not run.*,s$/)
})

test('an edit ends the later messages, and the model gets only the latest ones', async () => {
  const c = startChat({ history: 3 })
  for (const text of 'pqr') await c.turn(text, [[text.toUpperCase()]])
  assert.deepEqual(c.prompts.at(-1), ['q', 'Q', 'r'])
  await c.turn('q', [['again']], { replaces: true, body: { tone: 'dry' } })
  assert.deepEqual([await c.lines(), c.prompts.at(-1), await c.session.query('title')], [['p', '|P', 'q', '|again'], ['p', 'P', 'q'], 'p'])
  assert.deepEqual(c.requests.at(-1), { session: 'chat:ada:1', identity: 'ada', body: { tone: 'dry' } })
})

test('a result that is too large is stored as an error, and an error of the model ends the answer', async () => {
  const c = startChat()
  c.execute = ({ size }) => 'x'.repeat(size << 10)
  await c.turn('q', [[{ tool: 'look', input: { size: 990 } }, { tool: 'look', input: { size: 1024 } }], ['half', new Error('private')]])
  const [, { parts }] = await c.messages()
  assert.deepEqual([parts[2].output.length, parts[3].state, parts.at(-1).text], [990 << 10, 'output-error', 'half'])
  assert.equal(c.session.state.error, 'An error occurred.')
})

test('only its user may use a chat, and only with messages of a user', async () => {
  const { session } = startChat(), ada = await session.login('ada'), file = { type: 'file', mediaType: 'image/png', url: '/cat.png' }
  await assert.rejects(session.login('eve'), { code: 'permission_denied' })
  await assert.rejects(ada.call('save', { at: 0, chunks: [] }), { code: 'permission_denied' })
  for (const bad of [null, { ...message('q'), role: 'system' }, { ...message('q'), parts: 7 }, { ...message('q'), parts: [file] }]) await assert.rejects(ada.call('send', { message: bad }), { code: 'bad_payload' })
})
