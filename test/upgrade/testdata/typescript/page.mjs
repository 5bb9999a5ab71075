// A page for the SDK of either release: node page.mjs ROUNDS, where ROUNDS is how many rounds earlier pages have made.
// It first checks all that those have stored. It prints a line for each round, and exits with 1 at the first error.
// When its input ends, it exits with 0, and leaves an approval open for the next page.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { BatonChat } from 'baton-sdk/ai/react'
import { connect } from 'baton-sdk/client'
import { BatonProvider } from 'baton-sdk/yjs/provider'
import * as Y from 'yjs'

const earlier = Number(process.argv[2])
const options = { nodes: process.env.BATON_NODES.split(','), credentials: process.env.LOGIN, timeoutMs: 60_000 }
const client = connect(options)
const counter = client.session('counter:1', { open: true })
const chat = new BatonChat(client, 'chat:ada:1')
const [edited, viewed] = [new Y.Doc(), new Y.Doc()]
const provider = new BatonProvider(client, 'doc:1', edited, { open: true })
new BatonProvider(connect(options), 'doc:1', viewed, { open: true })

let isEnding = false
process.stdin.on('end', () => { isEnding = true }).resume()

async function until(condition) {
  while (!condition()) {
    assert.ifError(chat.error)
    await sleep(20)
  }
}

// Handles a refusal as docs/operations/overload.md says. The chat and the provider do that by themselves.
async function whenAdmitted(request) {
  for (;;) {
    try {
      return await request()
    } catch (error) {
      if (error.code !== 'overloaded') throw error
      await sleep(error.retryAfterMs)
    }
  }
}

const numbers = count => Array.from({ length: count }, (_, i) => i + 1)
const textAfter = rounds => numbers(rounds).map(n => `${n} `).join('')
const describe = message => message.parts.flatMap(part => part.text ?? part.output ?? part.errorText ?? []).join(', ')
const chatAfter = rounds => numbers(rounds).flatMap(n => [`${n}`, `refunded ${n}, done ${n}`])
const openApproval = () => chat.status === 'ready' && chat.messages.at(-1)?.parts.find(part => part.state === 'approval-requested')?.approval

async function ask(round) {
  await chat.sendMessage({ text: `${round}` })
  await until(openApproval)
}

async function approve(round) {
  await chat.addToolApprovalResponse({ id: openApproval().id, approved: true })
  await until(() => chat.status === 'ready' && describe(chat.messages.at(-1)).includes('done'))
  assert.deepEqual(chat.messages.map(describe), chatAfter(round))
}

async function edit(round) {
  const text = edited.getText('text')
  text.insert(text.length, `${round} `)
  await provider.whenSaved()
  await until(() => viewed.getText('text').length >= text.length)
  assert.equal(viewed.getText('text').toString(), textAfter(round))
}

async function count(round, pushes) {
  assert.equal(await whenAdmitted(() => counter.call('add')), round)
  const { value: push } = await pushes.next()
  assert.equal(push.value, round)
}

chat.follow()
await until(() => provider.synced)
assert.equal(edited.getText('text').toString(), textAfter(earlier))
if (earlier === 0) {
  await ask(1)
} else {
  await until(openApproval)
  while (chat.hasOlder) await whenAdmitted(chat.loadOlder)
}
const { value, lastPush } = await whenAdmitted(() => counter.snapshot('count'))
assert.equal(value, earlier)
const pushes = counter.pushes({ after: lastPush })
for (let round = earlier + 1; !isEnding; round++) {
  await Promise.all([count(round, pushes), edit(round), approve(round).then(() => ask(round + 1))])
  console.log(round)
  await sleep(100)
}
process.exit(0)
