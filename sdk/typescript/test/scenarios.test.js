// The test kit follows the same scenarios as real nodes; see sdk/testdata/README.md.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BatonError } from 'baton-sdk/client'
import { testCluster } from 'baton-sdk/testing'
import { types } from './scenario-app.js'
import { runSteps, scenarios } from './scenario-steps.js'

function onKit({ id, open = true }) {
  const cluster = testCluster(types),
    tabs = {}
  const opened = open && cluster.open(id, { identity: 'olga' }),
    session = () => opened || cluster.session(id)
  let kept = 0

  /** The kit rejects where a node keeps a failure, and retries the failure when it is asked again. */
  async function advance(ms) {
    kept = 0
    for (const work of [() => cluster.runTasks(), () => cluster.advance(ms)]) {
      await work().catch(thrown => {
        if (!(thrown instanceof BatonError)) throw thrown
        kept++
      })
    }
  }

  return {
    call: (user, method, program) => (user ? tabs[user] : session()).call(method, program),
    query: (user, method) => tabs[user].query(method),
    async login(user, hookFails) {
      const tab = cluster.login(id, user, { open: true })
      if (hookFails) await assert.rejects(tab)
      else tabs[user] = await tab
    },
    leave: user => tabs[user]?.leave(),
    advance,
    retry: () => advance(0),
    expire: () => session().expire(),
    until: check => check(),
    log: () => session().state.log,
    kept: () => kept,
    exists: () => cluster.ids.includes(id),
    pushes: user => (tabs[user] ?? session()).pushes.map(push => push.value),
  }
}

for (const scenario of scenarios) test(scenario.name, () => runSteps(onKit(scenario), scenario))
