// Real nodes follow the same scenarios as the test kits; see sdk/testdata/README.md. BATON_BIN replaces bin/baton.
import { execFile } from 'node:child_process'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { serve } from 'baton-sdk'
import { backEnd as connectBackEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'
import { types } from './scenario-app.js'
import { runSteps, scenarios } from './scenario-steps.js'
import { bin, startDev } from './start-dev.js'

/** Starts `baton dev` and the app. They end with the test. */
async function startCluster(t) {
  const dev = await startDev(['--port', '0'])
  let app
  t.after(async () => {
    await app?.close()
    await dev.stop()
  })
  const { urls, page, pki, nodes } = dev.cluster
  const baton = async (...args) =>
    (await promisify(execFile)(bin, [...args, '--addr', nodes[0].mgmt_addr, '--pki', pki])).stdout.trim()
  const token = await baton('token', 'create', 'scenarios', '--role', 'app')
  app = await serve(types, { nodes: urls, token, handleSignals: false, log: { info() {}, error() {} } })
  return { urls, page, baton }
}

async function onNodes(t, { urls: nodes, page, baton }, { id, open = true, steps }) {
  const client = connectBackEnd({ nodes, token: 'dev' }),
    backEnd = client.session(id),
    tabs = {},
    leaves = {},
    pushes = {},
    stop = new AbortController()
  t.after(() => {
    stop.abort()
    return Promise.all(Object.values(leaves).map(leave => leave?.()))
  })

  async function follow(user, session) {
    pushes[user] = []
    try {
      for await (const { value } of session.pushes({ after: 0, signal: stop.signal })) pushes[user].push(value)
    } catch {
      // The user was expelled, or the scenario has ended.
    }
  }

  // The page of `baton dev` shows a session without renewing its TTL.
  const inspect = () => fetch(`${page}/session?id=${id}`)

  if (open) await client.create({ id, identity: 'olga', shared: true })
  if (steps.some(step => step.expect?.pushes?.olga)) void follow('olga', backEnd)
  return {
    call: (user, method, program) => (user ? tabs[user] : backEnd).call(method, program),
    query: (user, method) => tabs[user].query(method),
    async login(user) {
      tabs[user] = connect({ nodes, credentials: user }).session(id, { open: true })
      await tabs[user].query('read')
      leaves[user] = await tabs[user].join().catch(error => {
        if (error.code !== 'permission_denied') throw error // a listener is no member
      })
      void follow(user, tabs[user])
    },
    leave: user => leaves[user]?.(),
    advance() {},
    advanceDuringTasks() {},
    expire() {},
    retry: () =>
      baton('session', 'retry', id).catch(error => {
        if (error.code !== 1) throw error // 1: a failure is still kept
      }),
    async until(check) {
      for (const deadline = Date.now() + 60_000; Date.now() < deadline; await sleep(100)) {
        if (
          await check().then(
            () => true,
            () => false,
          )
        )
          return
      }
      await check()
    },
    log: () => backEnd.query('read'),
    kept: async () => (await (await inspect()).json()).failures.length,
    exists: async () => (await inspect()).ok,
    pushes: user => pushes[user],
  }
}

test('the scenarios of the test kits on three nodes', { timeout: 180_000, concurrency: 12 }, async t => {
  const cluster = await startCluster(t)
  await Promise.all(
    scenarios.map(scenario =>
      t.test(scenario.name, async t => runSteps(await onNodes(t, cluster, scenario), scenario)),
    ),
  )
})
