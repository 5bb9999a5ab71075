// The workflows of workflow-app.js on real nodes. workflow.test.js has what needs no process to be killed.
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { backEnd } from 'baton-sdk/backend'
import { DevCluster, faults, timeoutMs, until } from './dev-cluster.js'

const rounds = [0, 1, 2]
const waitMs = 300

async function awaitEnd(session) {
  await until('the task ends', async () => (await session.query('state')).ends.length > 0)
  return session.query('state')
}

/** Runs one workflow, and answers each wait at about its timeout. It resolves to whether each answer was accepted. */
async function runRounds(session) {
  await session.call('start', ['rounds', { rounds: rounds.length, timeoutMs: waitMs }], { open: true })
  const accepted = []
  for (const round of rounds) {
    await until(
      'the wait begins',
      async () => `answer ${round}` in (await session.query('steps')) || (await session.query('state')).ends.length > 0,
    )
    await sleep(Math.random() * 1.5 * waitMs)
    const refusal = await session.call('answer', round).catch(error => error)
    if (refusal) assert.equal(refusal.code, 'wait_ended', refusal.message)
    accepted.push(!refusal)
  }
  assert.deepEqual(await awaitEnd(session), { commits: rounds, ends: [accepted] })
  return accepted
}

test('workflows on three nodes', { timeout: 3 * timeoutMs }, async t => {
  const dir = mkdtempSync(join(tmpdir(), 'baton-workflows-'))
  const keysFile = join(dir, 'keys')
  const cluster = await DevCluster.start(t, [process.execPath, 'workflow-app.js', keysFile])
  t.after(() => rmSync(dir, { recursive: true }))
  const client = backEnd({ nodes: cluster.dev.urls, token: 'dev', timeoutMs })

  await t.test('a group whose results exceed 8 MiB is replayed', async () => {
    const session = client.session('order:large')
    await session.call('start', ['large'], { open: true })
    assert.deepEqual((await awaitEnd(session)).ends, ['abcdefghijklmnop'])
  })

  await t.test('answers race timeouts while apps and nodes are killed', async t => {
    const answers = []
    let started = 0
    let isEnding = false
    async function runWorkflows() {
      while (!isEnding) answers.push(...(await runRounds(client.session(`order:${started++}`))))
    }
    async function causeFaults() {
      for (const name of ['deploy', 'kill of the app', 'kill of the owner', 'kill of the app']) {
        const before = answers.length
        await until(`a workflow ends before the ${name}`, () => isEnding || answers.length > before)
        await faults[name](cluster, 'order:0')
      }
      await until('both sides have won a race', () => isEnding || new Set(answers).size === 2)
    }
    const load = Promise.all(Array.from({ length: 12 }, runWorkflows))
    await Promise.race([load, causeFaults()]).finally(() => (isEnding = true))
    await load

    const runs = readFileSync(keysFile, 'utf8').trim().split('\n')
    const countDistinct = part => new Set(runs.map(part)).size
    const steps = started * rounds.length
    assert.deepEqual(
      [countDistinct(run => run), countDistinct(run => run.split(' ')[0]), countDistinct(run => run.split(' ')[1])],
      [steps, steps, steps],
      'each step has one key, and each key one step',
    )
    t.diagnostic(`${steps} steps ran ${runs.length} times; ${answers.filter(Boolean).length} answers were in time`)
  })
})
