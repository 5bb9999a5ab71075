// Runs a long chat against `baton dev`. BATON_BIN replaces bin/baton, and AGENT_TURNS the number of turns.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { test } from 'node:test'
import { serve } from 'baton-sdk'
import { connect } from 'baton-sdk/client'
import { defineChat, type Model } from './agent.ts'

const bin = process.env.BATON_BIN ?? '../../bin/baton'
const turns = Number(process.env.AGENT_TURNS ?? 40) // more than fit the state of a session

async function freeAddress(): Promise<string> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  await once(server.close(), 'close')
  return `127.0.0.1:${port}`
}

const model: Model = async function* () {
  for (let i = 0; i < 10; i++) yield 'x'.repeat(2000)
}

test('the last turn of 30 KB writes no more log than the second', { timeout: 600_000 }, async t => {
  const metrics = await freeAddress()
  const dev = spawn(bin, ['dev', '--json', '--http', metrics], { stdio: ['ignore', 'pipe', 'ignore'] })
  const exited = once(dev, 'close')
  t.after(() => { dev.kill(); return exited })
  let output = ''
  while (!/}\n$/.test(output)) output += await Promise.race([once(dev.stdout, 'data'), exited.then(() => assert.fail('baton dev has exited'))])
  const { urls: nodes, token, pki, nodes: [first] } = JSON.parse(output)
  const baton = (...args: string[]) => execFileSync(bin, [...args, '--addr', first.mgmt_addr, '--pki', pki], { encoding: 'utf8', stdio: 'pipe' }).trim()

  async function logBytes(): Promise<number> {
    baton('limits') // returns when the node has all committed entries
    return Number(/^baton_log_bytes_total (\S+)/m.exec(await (await fetch(`http://${metrics}/metrics`)).text())![1])
  }

  const chat = defineChat(model, async () => {})
  const app = await serve({ chat }, { nodes, token: baton('token', 'create', 'agent', '--role', 'app'), handleSignals: false, graceMs: 0, log: { info() {}, error: console.error } })
  const stop = new AbortController(), cost = new Map<number, number>()
  try {
    const session = connect({ nodes, token }).session<typeof chat>('chat:1')
    await session.open()
    const pushes = session.pushes({ after: '0', signal: stop.signal })
    for (let turn = 1; turn <= turns; turn++) {
      const before = turn === 2 || turn === turns ? await logBytes() : undefined
      await session.call('ask', 'why? '.repeat(2000))
      for (let push; push?.type !== 'push' || push.value !== 'idle';) push = (await pushes.next()).value ?? assert.fail('the pushes have ended')
      if (before !== undefined) cost.set(turn, await logBytes() - before)
    }
    const { last, messages } = await session.query('look')
    assert.deepEqual([last, messages.at(-1)?.content.length], [2 * turns, 20_000])
  } finally {
    stop.abort()
    await app.close()
  }
  t.diagnostic(`turn 2 wrote ${cost.get(2)} bytes of log, and turn ${turns} wrote ${cost.get(turns)}`)
  assert.ok(cost.get(2)! > 30_000 && cost.get(turns)! <= 1.1 * cost.get(2)!)
})
