// The AI SDK's Chat in two tabs, against real nodes.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { streamText } from 'ai'
import { serve } from 'baton-sdk'
import { BatonChat } from 'baton-sdk/ai/react'
import { backEnd as connectBackEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'
import { barrier, scriptedChat, summarize } from './model.js'

setMaxListeners(50) // a tab loads a page of messages at once, with one signal

async function until(condition) {
  for (const deadline = Date.now() + 30_000; !condition(); await sleep(5))
    assert.ok(Date.now() < deadline, `timed out: ${condition}`)
}

/** Waits until all tabs have a status and these messages. */
async function show(tabs, status, ...lines) {
  const read = () => tabs.map(tab => [tab.status, ...summarize(tab.messages)]),
    want = tabs.map(() => [status, ...lines])
  for (const deadline = Date.now() + 30_000; !isDeepStrictEqual(read(), want) && Date.now() < deadline;) await sleep(5)
  assert.deepEqual(read(), want)
}

/** `baton` runs a command against the cluster, and `logBytes` resolves to the size of all entries of its log. */
export async function checkChats(t, nodes, baton, logBytes) {
  const script = scriptedChat({
    authorize: ({ user }) => ({ ada: 'call', bob: 'listen', cy: 'call', di: 'call' })[user],
    calls: { ban: (tx, user) => tx.expel(user) },
  })
  const backEnd = connectBackEnd({ nodes, token: 'dev' })
  const token = baton('token', 'create', 'chats', '--role', 'app', '--prefix', 'chat:')
  const app = await serve(
    { chat: script.chat },
    { nodes, token, handleSignals: false, graceMs: 0, log: { info() {}, error() {} } },
  )
  t.after(() => app.close())
  function openTab(t, id, user = 'ada', options = {}) {
    const client = connect({ nodes, credentials: user })
    const tab = new BatonChat(client, `chat:ada:${id}`, options)
    t.after(tab.follow())
    t.after(() => client.logOut())
    return tab
  }
  function ask(tab, text, ...steps) {
    script.steps.push(...steps)
    return tab.sendMessage({ text })
  }

  await t.test('one tab stops, regenerates and edits what another has asked', async t => {
    const tabs = [openTab(t, 1), openTab(t, 1)],
      [a, b] = tabs
    void ask(a, 'p', ['half', barrier()])
    await show(tabs, 'streaming', 'p', '|half')
    await b.stop()
    await show(tabs, 'ready', 'p', '|half')
    script.steps.push(['P'])
    await b.regenerate()
    await show(tabs, 'ready', 'p', '|P')
    await ask(a, 'q', ['Q'])
    await show(tabs, 'ready', 'p', '|P', 'q', '|Q')
    script.steps.push(['R'])
    await b.sendMessage({ text: 'r', messageId: b.messages[0].id })
    await show([a, b, openTab(t, 1)], 'ready', 'r', '|R')
  })

  await t.test('either way to retry a failed answer keeps the results of its tools', async t => {
    const tabs = [openTab(t, 'retry'), openTab(t, 'retry')]
    await ask(tabs[0], 'p', [{ tool: 'locate' }], ['one', new Error()], ['two', new Error()], ['P'])
    await tabs[0].addToolOutput({ toolCallId: tabs[0].lastMessage.parts.at(-1).toolCallId, output: 'here' })
    await show(tabs, 'error', 'p', '|<locate here>|one')
    await tabs[1].regenerate()
    await show(tabs, 'error', 'p', '|<locate here>|two')
    await tabs[0].sendMessage()
    await show([...tabs, openTab(t, 'retry')], 'ready', 'p', '|<locate here>|P')
  })

  await t.test('two tabs approve at once, and a page runs a tool', async t => {
    const tabs = [openTab(t, 2), openTab(t, 2)]
    await ask(tabs[0], 'p', [{ tool: 'pay' }], [{ tool: 'locate' }], ['P'])
    await show(tabs, 'ready', 'p', '|<pay approval-requested>')
    for (const tab of tabs)
      void tab.addToolApprovalResponse({ id: tab.messages[1].parts.at(-1).approval.id, approved: true })
    await show(tabs, 'ready', 'p', '|<pay done>|<locate input-available>')
    const late = openTab(t, 2)
    await show([late], 'ready', 'p', '|<pay done>|<locate input-available>')
    void late.addToolOutput({ tool: 'locate', toolCallId: late.messages[1].parts.at(-1).toolCallId, output: 'home' })
    await show([...tabs, late], 'ready', 'p', '|<pay done>|<locate home>|P')
    assert.equal(script.runs.length, 1)
  })

  await t.test(
    'responses of several tabs add up, that of a viewer is taken back, and a stop ends the tools',
    async t => {
      const tabs = [openTab(t, 5), openTab(t, 5)],
        [a, b] = tabs
      const approve = (tab, n) =>
        tab.addToolApprovalResponse({ id: tab.messages[1].parts.at(n).approval.id, approved: true })
      script.execute = barrier()
      await ask(a, 'p', [{ tool: 'pay' }, { tool: 'pay' }, { tool: 'pay' }])
      const viewer = openTab(t, 5, 'bob'),
        asked = `|${'<pay approval-requested>'.repeat(3)}`
      await show([a, b, viewer], 'ready', 'p', asked)
      void approve(viewer, -1)
      await show([viewer], 'error', 'p', asked)
      void approve(a, -1)
      void approve(b, -2)
      void approve(b, -3)
      await script.execute.reached
      // A tab stops only an answer that it knows to be running.
      await show(tabs, 'submitted', 'p', `|${'<pay approval-responded>'.repeat(3)}`)
      await a.stop()
      await show(tabs, 'ready', 'p', `|${'<pay output-error>'.repeat(3)}`)
    },
  )

  await t.test('an answer has results that fill several replies', async t => {
    const sizes = [999 << 10, 512_000, 512_000, 30_000, 1_000_000],
      tab = openTab(t, 'large')
    script.execute = ({ size }) => '<'.repeat(size)
    await ask(
      tab,
      'p',
      sizes.map(size => ({ tool: 'look', input: { size } })),
      ['P'],
    )
    const late = openTab(t, 'large'),
      sizesIn = tab => tab.messages[1].parts.flatMap(part => part.output?.length ?? [])
    while (late.messages.length === 0 && !late.error) await sleep(5)
    assert.deepEqual([tab.error, late.error, sizesIn(tab), sizesIn(late)], [undefined, undefined, sizes, sizes])
  })

  await t.test('a chat that is only viewed does not exist, and one that is closed leaves its pages', async t => {
    const viewer = openTab(t, 'viewed')
    await viewer.stop()
    await viewer.clear()
    await assert.rejects(backEnd.session(viewer.id).query('title'), { code: 'unknown_session' })
    await ask(openTab(t, 'viewed'), 'p', ['P'])
    await show([viewer], 'ready', 'p', '|P')
    await backEnd.session(viewer.id).destroy()
    await show([viewer], 'ready')
    await ask(viewer, 'q', ['Q'])
    await show([viewer], 'ready', 'q', '|Q')
  })

  await t.test('all tabs see the queue, which drops the messages of users who were expelled or revoked', async t => {
    const tabs = [openTab(t, 'queue'), openTab(t, 'queue')]
    const hold = barrier()
    const session = backEnd.session(tabs[0].id)
    void ask(tabs[0], 'p', ['P', hold], ['S'], ['R'])
    await show(tabs, 'streaming', 'p', '|P')
    for (const [tab, text] of [
      [openTab(t, 'queue', 'cy'), 'c'],
      [openTab(t, 'queue', 'di'), 'd'],
      [tabs[1], 'q'],
      [tabs[0], 'r'],
      [tabs[0], 's'],
    ])
      await tab.sendMessage({ text })
    await until(() => tabs.every(tab => summarize(tab.experimental_queuedMessages).join('') === 'cdqrs'))
    await tabs[0].removeMessages([tabs[0].queue[2].id])
    await session.call('ban', 'cy')
    await session.revoke('di')
    await tabs[1].experimental_sendQueuedMessageNow(tabs[1].queue.at(-1).id)
    await show(tabs, 'ready', 'p', '|P', 's', '|S', 'r', '|R')
    assert.deepEqual(
      tabs.map(tab => tab.queue),
      [[], []],
    )
  })

  await t.test("a page's tool runs once in each tab of its user, and its result goes to its own call", async t => {
    const slow = barrier()
    const got = { fast: [], slow: [], other: [] }
    const openWith = (user, name, wait) => {
      const onToolCall = async ({ toolCall: { toolCallId, input, turn } }) => {
        got[name].push(`${turn} ${input.n}`)
        await wait(input)
        void tab.addToolOutput({ tool: 'locate', toolCallId, output: `${name}${input.n}` })
      }
      const tab = openTab(t, 'tools', user, { onToolCall })
      return tab
    }
    const second = barrier()
    const tabs = [
      openWith('ada', 'fast', ({ n }) => (n === 1 ? slow.reached : (second(), new Promise(() => {})))),
      openWith('ada', 'slow', ({ n }) => n === 1 && (slow(), second.reached)),
      openWith('cy', 'other', () => {}),
    ]
    void ask(tabs[0], 'p', ...[1, 2].map(n => [{ tool: 'locate', id: 'same', input: { n } }]), ['P'])
    await show(tabs.slice(1), 'ready', 'p', '|<locate fast1>|<locate slow2>|P')
    assert.deepEqual([got.slow, new Set(got.fast).size, got.other], [got.fast, 2, []])
  })

  await t.test("a message waits for the page's tool that is running", async t => {
    const working = barrier()
    const onToolCall = async ({ toolCall: { toolCallId } }) =>
      tab.addToolOutput({ tool: 'locate', toolCallId, output: await working() })
    const tab = openTab(t, 'working', 'ada', { onToolCall })
    void ask(tab, 'p', [{ tool: 'locate' }], ['P'])
    await working.reached
    await ask(tab, 'q', ['Q'])
    working.release('home')
    await show([tab], 'ready', 'p', '|<locate home>|P', 'q', '|Q')
  })

  await t.test('only an explicit request removes messages, and not from a tab that is behind', async t => {
    const tab = openTab(t, 'stale')
    await ask(tab, 'p', ['P'])
    const stale = new BatonChat(connect({ nodes, credentials: 'ada' }), tab.id)
    const leave = stale.follow()
    await show([stale], 'ready', 'p', '|P')
    leave()
    await ask(tab, 'q', ['Q'])
    const forged = [...tab.messages, { ...tab.lastMessage, id: 'forged' }]
    for (const messages of [forged, tab.messages.slice(2), tab.messages.map(message => ({ ...message, metadata: 1 }))])
      assert.throws(() => {
        tab.messages = messages
      }, /removeMessages/)
    tab.clearError()
    tab.messages = []
    await show([tab], 'error', 'p', '|P', 'q', '|Q')
    stale.messages = stale.messages.slice(0, 1)
    await show([stale], 'error', 'p', '|P')
    assert.equal(stale.error.appCode, 'chat_changed')
    stale.messages = []
    await stale.sendMessage({ text: 'r' })
    assert.deepEqual([stale.error.appCode, summarize(stale.messages)], ['chat_changed', ['p', '|P', 'r']])
    await assert.rejects(stale.clear(), { appCode: 'chat_changed' })
    await stale.regenerate()
    assert.equal(stale.error.appCode, 'chat_changed')
    await stale.sendMessage({ text: 'r', messageId: stale.messages[0].id })
    assert.deepEqual([stale.error.appCode, summarize(stale.messages)], ['chat_changed', ['p', '|P', 'r']])
    await tab.removeMessages([tab.messages[1].id])
    await show([tab, openTab(t, 'stale')], 'ready', 'p', 'q', '|Q')
  })

  await t.test(
    'a page edits, asks again, skips an approval and deletes with setMessages, as assistant-ui does',
    async t => {
      const tabs = [openTab(t, 'library'), openTab(t, 'library')]
      const [tab] = tabs
      const keep = count => void (tab.messages = tab.messages.slice(0, count))
      await ask(tab, 'p', ['P'])
      await ask(tab, 'q', ['Q'])
      keep(2)
      await ask(tab, 'r', ['R'])
      await show(tabs, 'ready', 'p', '|P', 'r', '|R')

      // The chat refuses an edit, and the user edits that message again.
      keep(2)
      await tab.sendMessage({ text: 'bad', files: [{ type: 'file', mediaType: 'image/png', url: '/cat.png' }] })
      await show(tabs.slice(1), 'ready', 'p', '|P', 'r', '|R')
      keep(2)
      await ask(tab, 's', ['S'])
      await show(tabs, 'ready', 'p', '|P', 's', '|S')

      keep(2)
      script.steps.push(['again'], [{ tool: 'pay' }])
      await tab.regenerate()
      await show(tabs, 'ready', 'p', '|again')
      tab.messages = [{ ...tab.messages[0], parts: [{ type: 'text', text: 't' }] }]
      await tab.regenerate()
      await show(tabs, 'ready', 't', '|<pay approval-requested>')

      const cancel = part =>
        part.approval ? { ...part, approval: undefined, state: 'output-error', errorText: 'no' } : part
      tab.messages = tab.messages.map(message => ({ ...message, parts: message.parts.map(cancel) }))
      await ask(tab, 'u', ['U'])
      await show(tabs, 'ready', 't', '|<pay output-error>', 'u', '|U')
      tab.messages = tab.messages.toSpliced(1, 1)
      await show(tabs, 'ready', 't', 'u', '|U')
      keep(2)
      await show(tabs, 'ready', 't', 'u')

      script.respond = barrier()
      t.after(() => (script.respond = streamText))
      void ask(tab, 'v')
      await show(tabs, 'submitted', 't', 'u', 'v', '')
      await tab.stop()
      keep(2)
      await show(tabs, 'ready', 't', 'u', 'v', '')
    },
  )

  await t.test('a page can tell a chat that has not loaded from an empty one', async t => {
    await ask(openTab(t, 'loaded'), 'p', ['P'])
    for (const [id, length] of [
      ['loaded', 2],
      ['empty', 0],
    ]) {
      const tab = openTab(t, id)
      const renders = []
      tab['~registerMessagesCallback'](() => renders.push([tab.isLoaded, tab.messages.length]))
      assert.equal(tab.isLoaded, false)
      await until(() => tab.isLoaded)
      assert.deepEqual(renders, [[true, length]])
    }
    const unauthorized = openTab(t, 'loaded', 'eve')
    await show([unauthorized], 'error')
    assert.equal(unauthorized.isLoaded, false)
  })

  await t.test("a page's requests take effect in their order, also if it awaits none", async t => {
    const tab = openTab(t, 'order')
    const files = [{ type: 'file', mediaType: 'image/png', url: `data:image/png;base64,${'A'.repeat(2 << 20)}` }]
    void ask(tab, 'p', ['half', barrier()], ['more'])
    await show([tab], 'streaming', 'p', '|half')
    await Promise.all([tab.stop(), tab.sendMessage()])
    await show([tab], 'ready', 'p', '|half|more')
    await Promise.all([tab.sendMessage({ text: 'unwanted', files }), tab.removeMessages([tab.lastMessage.id])])
    script.steps.push(['P'])
    await Promise.all([tab.removeMessages([tab.lastMessage.id]), tab.regenerate()])
    await show([tab], 'ready', 'p', '|P')
  })

  await t.test(
    'a full chat can be stopped, keeps nothing of a refused file, and has room again after a removal',
    async t => {
      const tab = openTab(t, 'full')
      const send = (text, size) =>
        tab.sendMessage({
          text,
          files: [{ type: 'file', mediaType: 'image/png', url: `data:image/png;base64,${'A'.repeat(size)}` }],
        })
      t.after(() => baton('settings', 'set', 'session-items=1GiB'))
      baton('settings', 'set', 'session-items=2MiB')
      await send('too large', 4 << 20)
      assert.equal(tab.error.code, 'collections_full')
      await tab.removeMessages([tab.lastMessage.id])
      script.steps.push([{ tool: 'look' }])
      script.execute = barrier()
      void send('p', 2 << 20)
      await script.execute.reached
      baton('settings', 'set', 'session-items=1MiB')
      await tab.stop()
      assert.equal(tab.error.message, 'The answer was cut off.')
      await tab.removeMessages([tab.messages[0].id])
      await ask(tab, 'q', ['Q'])
      await show([tab], 'ready', '|<look output-error>', 'q', '|Q')
    },
  )

  await t.test('a file is in the log once, is loaded on request, and is not active', async t => {
    const tab = openTab(t, 'files')
    const base64 = randomBytes(3 << 20).toString('base64')
    await ask(tab, 'p', ['P'])
    const before = await logBytes()
    script.steps.push(['Q'], ['R'], ['S'])
    await tab.sendMessage({
      text: 'q',
      files: [{ type: 'file', mediaType: 'text/html', url: `data:text/html;base64,${base64}` }],
    })
    await tab.regenerate()
    await tab.sendMessage({ text: 'r', files: [tab.messages[2].parts[0]], messageId: tab.messages[2].id })
    const ratio = ((await logBytes()) - before) / (3 << 20)
    t.diagnostic(`a file has written ${ratio.toFixed(3)} times its size`)
    assert.ok(ratio > 1 && ratio < 1.1, `${ratio}`)
    assert.equal(script.prompts.at(-1).at(-1), `${base64.length} characters+r`)
    const lazy = openTab(t, 'files', 'bob', { loadFiles: false })
    await until(() => lazy.messages.length === 4)
    assert.match(lazy.messages[2].parts[0].url, /^baton-file:\w+$/)
    const url = await lazy.loadFile(lazy.messages[2].parts[0].url)
    assert.ok(
      [url, lazy.messages[2].parts[0].url, tab.messages[2].parts[0].url].every(
        url => url === `data:application/octet-stream;base64,${base64}`,
      ),
    )
  })

  await t.test(
    'a refused message or result is not lost silently, and a chat follows the login of its page',
    async t => {
      const client = connect({ nodes, credentials: 'ada' })
      const tab = new BatonChat(client, 'chat:ada:refusals')
      t.after(tab.follow())
      t.after(() => client.logOut())
      await ask(tab, 'p', [{ tool: 'locate' }], ['P'])
      await tab.addToolOutput({
        tool: 'locate',
        toolCallId: tab.lastMessage.parts.at(-1).toolCallId,
        output: 'A'.repeat(44 << 20),
      })
      await show([tab], 'ready', 'p', '|<locate output-error>|P')
      assert.match(script.prompts.at(-1).at(-1), /^The tool has run, but/)
      const { id } = tab.messages[0]
      await tab.sendMessage({
        text: 'q',
        files: [{ type: 'file', mediaType: 'image/png', url: `baton-file:${'0'.repeat(32)}` }],
        messageId: id,
      })
      assert.match(tab.error.message, /not in this chat/)
      await tab.removeMessages([id])
      await show([tab], 'ready', 'p', '|<locate output-error>|P')
      await client.logOut()
      await show([tab], 'error')
      client.logIn('bob')
      await show([tab], 'ready', 'p', '|<locate output-error>|P')
    },
  )

  await t.test('errors reach the page', async t => {
    const tab = openTab(t, 3)
    await ask(tab, 'p', ['half', new Error('private')])
    await show([tab, openTab(t, 3)], 'error', 'p', '|half')
    await ask(tab, 'q', ['Q'])
    await show([tab], 'ready', 'p', '|half', 'q', '|Q')
    assert.equal(tab.errorOf(tab.messages[1].id), 'An error occurred.')
    const unauthorized = openTab(t, 3, 'eve')
    await show([unauthorized], 'error')
    assert.equal(unauthorized.error.code, 'permission_denied')
  })

  await t.test('a late turn writes as little log as an early one', async t => {
    const tab = openTab(t, 4),
      turns = Number(process.env.CHAT_TURNS ?? 8),
      ratios = []
    for (let turn = 1; turn <= turns; turn++) {
      const before = turn === 2 || turn === turns ? await logBytes() : undefined
      await ask(tab, 'why? '.repeat(2000), ['word '.repeat(4000)])
      if (before !== undefined) ratios.push(((await logBytes()) - before) / 30_000)
    }
    t.diagnostic(
      `turns 2 and ${turns} of 30 KB have written ${ratios.map(ratio => ratio.toFixed(2)).join(' and ')} times their text`,
    )
    assert.ok(
      ratios.every(ratio => ratio > 1 && ratio < 3),
      `${ratios}`,
    )
  })
}
