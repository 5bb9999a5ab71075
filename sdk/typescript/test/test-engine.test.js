// The test kit and its engine: the process, and virtual time.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { defineSession, task } from 'baton-sdk'
import { testSession } from 'baton-sdk/testing'
import { gate } from './peer.js'

const dayMs = 86_400_000

const bell = defineSession({
  ttlSeconds: 3600,
  state: { rung: 0 },
  calls: { set: (tx, options) => tx.setAlarm('ring', options), start: tx => tx.startTask('wait') },
  alarms: { ring: tx => tx.state.rung++ },
  tasks: { wait: task(() => {}) },
})

/** Runs a test in a process of its own, which must end by itself. */
function runWith(program) {
  const script = `
    import { defineSession } from 'baton-sdk'
    import { testSession } from 'baton-sdk/testing'
    console.log(await testSession(defineSession({ ttlSeconds: 3600, calls: { one: () => 1 } })).call('one'))`
  return spawnSync(process.execPath, ['--input-type=module', '--eval', script], {
    cwd: new URL('..', import.meta.url),
    env: { ...process.env, ...(program && { BATON_BIN: program }) },
    encoding: 'utf8',
  })
}

test('the engine does not keep its process alive', () => {
  const { status, stdout } = runWith()
  assert.deepEqual([status, stdout.trim()], [0, '1'])
})

test('a program that is missing or does not match fails the test, with advice', t => {
  const dir = mkdtempSync(join(tmpdir(), 'baton-kit-'))
  t.after(() => rmSync(dir, { recursive: true }))
  writeFileSync(join(dir, 'former'), '#!/bin/sh\nexit 2\n', { mode: 0o755 })
  writeFileSync(join(dir, 'later'), `#!/bin/sh\necho '{"protocol":999}'\n`, { mode: 0o755 })
  const faults = { missing: 'cannot start', former: 'has no test engine', later: 'has the protocol 999' }
  for (const [name, fault] of Object.entries(faults))
    assert.match(runWith(join(dir, name)).stderr, new RegExp(`the test kit .*${fault}.*set BATON_BIN`))
})

test('each cluster has its own time, and a handler that waits holds up only its own', async () => {
  const [began, mayEnd] = [gate(), gate()]
  const slow = testSession(defineSession({ ttlSeconds: 3600, calls: { wait: () => (began.open(), mayEnd) } }))
  const waiting = Promise.all([slow.call('wait'), slow.advance(dayMs)])
  await began
  const rung = await Promise.all(
    [29, 30].map(async days => {
      const session = testSession(bell)
      await session.call('set', { afterMs: 30 * dayMs })
      await session.advance(days * dayMs)
      return session.state.rung
    }),
  )
  mayEnd.open('no timeout')
  assert.deepEqual([rung, (await waiting)[0]], [[0, 1], 'no timeout'])
})

test('an alarm runs at its time also behind a task that waits, and its `at` counts from the clock of the handler', async () => {
  const session = testSession(bell)
  await session.call('start')
  await session.advance(dayMs)
  await session.call('set', { at: Date.now() + 60_000 })
  await session.advance(1000)
  assert.equal(session.state.rung, 0)
  await session.advance(59_000)
  assert.deepEqual([session.state.rung, session.tasks.length], [1, 1])
})

test('the limits and the expiry of the nodes hold', async () => {
  const session = testSession(bell)
  await assert.rejects(session.call('set', { afterMs: 1, input: 'x'.repeat(2 << 20) }), { code: /_too_large$/ })
  await session.advance(3_599_999)
  assert.equal(session.closed, false)
  await session.advance(1)
  await assert.rejects(session.call('start'), { code: 'session_expired' })
})
