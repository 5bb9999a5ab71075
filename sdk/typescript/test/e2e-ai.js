// The AI SDK's Chat in two tabs, against real nodes.
import assert from 'node:assert/strict'
import { setMaxListeners } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { serve } from 'baton-sdk'
import { BatonChat } from 'baton-sdk/ai/react'
import { connect } from 'baton-sdk/client'
import { barrier, scriptedChat, summarize } from './model.js'

setMaxListeners(50) // a tab loads a page of messages at once, with one signal

/** Waits until all tabs have a status and these messages. */
async function show(tabs, status, ...lines) {
  const read = () => tabs.map(tab => [tab.status, ...summarize(tab.messages)]), want = tabs.map(() => [status, ...lines])
  for (const deadline = Date.now() + 30_000; !isDeepStrictEqual(read(), want) && Date.now() < deadline;) await sleep(5)
  assert.deepEqual(read(), want)
}

/** `baton` runs a command against the cluster, and `logBytes` resolves to the size of all entries of its log. */
export async function checkChats(t, nodes, baton, logBytes) {
  const script = scriptedChat({ authorize: ({ user }) => ({ ada: 'call', bob: 'listen' })[user] })
  const token = baton('token', 'create', 'chats', '--role', 'app', '--prefix', 'chat:')
  const app = await serve({ chat: script.chat }, { nodes, token, handleSignals: false, graceMs: 0, log: { info() {}, error() {} } })
  t.after(() => app.close())
  function openTab(t, id, user = 'ada') {
    const session = connect({ nodes, credentials: user }).session(`chat:ada:${id}`), tab = new BatonChat({ session: () => session }, session.id)
    t.after(tab.follow())
    t.after(() => session.detach())
    return tab
  }
  function ask(tab, text, ...steps) {
    script.steps.push(...steps)
    return tab.sendMessage({ text })
  }

  await t.test('one tab stops, regenerates and edits what another has asked', async t => {
    const tabs = [openTab(t, 1), openTab(t, 1)], [a, b] = tabs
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

  await t.test('two tabs approve at once, and a page runs a tool', async t => {
    const tabs = [openTab(t, 2), openTab(t, 2)]
    await ask(tabs[0], 'p', [{ tool: 'pay' }], [{ tool: 'locate' }], ['P'])
    await show(tabs, 'ready', 'p', '|<pay approval-requested>')
    for (const tab of tabs) void tab.addToolApprovalResponse({ id: tab.messages[1].parts.at(-1).approval.id, approved: true })
    await show(tabs, 'ready', 'p', '|<pay done>|<locate input-available>')
    const late = openTab(t, 2)
    await show([late], 'ready', 'p', '|<pay done>|<locate input-available>')
    void late.addToolOutput({ tool: 'locate', toolCallId: late.messages[1].parts.at(-1).toolCallId, output: 'home' })
    await show([...tabs, late], 'ready', 'p', '|<pay done>|<locate home>|P')
    assert.equal(script.runs.length, 1)
  })

  await t.test('responses of several tabs add up, that of a viewer is taken back, and a stop ends the tools', async t => {
    const tabs = [openTab(t, 5), openTab(t, 5)], [a, b] = tabs
    const approve = (tab, n) => tab.addToolApprovalResponse({ id: tab.messages[1].parts.at(n).approval.id, approved: true })
    script.execute = barrier()
    await ask(a, 'p', [{ tool: 'pay' }, { tool: 'pay' }, { tool: 'pay' }])
    const viewer = openTab(t, 5, 'bob'), asked = `|${'<pay approval-requested>'.repeat(3)}`
    await show([a, b, viewer], 'ready', 'p', asked)
    void approve(viewer, -1)
    await show([viewer], 'error', 'p', asked)
    void approve(a, -1)
    void approve(b, -2)
    void approve(b, -3)
    await script.execute.reached
    await a.stop()
    await show(tabs, 'ready', 'p', `|${'<pay output-error>'.repeat(3)}`)
  })

  await t.test('an answer has results that fill several replies', async t => {
    const sizes = [999 << 10, 512_000, 512_000, 30_000, 1_000_000], tab = openTab(t, 'large')
    script.execute = ({ size }) => '<'.repeat(size)
    await ask(tab, 'p', sizes.map(size => ({ tool: 'look', input: { size } })), ['P'])
    const late = openTab(t, 'large'), sizesIn = tab => tab.messages[1].parts.flatMap(part => part.output?.length ?? [])
    while (late.messages.length === 0 && !late.error) await sleep(5)
    assert.deepEqual([tab.error, late.error, sizesIn(tab), sizesIn(late)], [undefined, undefined, sizes, sizes])
  })

  await t.test('errors reach the page', async t => {
    const tab = openTab(t, 3)
    await ask(tab, 'p', ['half', new Error('private')])
    await show([tab], 'error', 'p', '|half')
    await ask(tab, 'q', ['Q'])
    await show([tab], 'ready', 'p', '|half', 'q', '|Q')
    const stranger = openTab(t, 3, 'eve')
    await show([stranger], 'error')
    assert.equal(stranger.error.code, 'permission_denied')
  })

  await t.test('a late turn writes as little log as an early one', async t => {
    const tab = openTab(t, 4), turns = Number(process.env.CHAT_TURNS ?? 8), ratios = []
    for (let turn = 1; turn <= turns; turn++) {
      const before = turn === 2 || turn === turns ? await logBytes() : undefined
      await ask(tab, 'why? '.repeat(2000), ['word '.repeat(4000)])
      if (before !== undefined) ratios.push((await logBytes() - before) / 30_000)
    }
    t.diagnostic(`turns 2 and ${turns} of 30 KB have written ${ratios.map(ratio => ratio.toFixed(2)).join(' and ')} times their text`)
    assert.ok(ratios.every(ratio => ratio > 1 && ratio < 3), `${ratios}`)
  })
}
