// State versions against real nodes. The apps run in the test's process.
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { defineSession, list, serve, task } from 'baton-sdk'
import { backEnd as connectBackEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'

async function until(what, condition) {
  for (const deadline = Date.now() + 30_000; !(await condition()); await sleep(20))
    assert.ok(Date.now() < deadline, `never: ${what}`)
}

/** `baton` runs a command against the cluster, which has the API token `dev`. */
export async function checkVersions(t, nodes, baton) {
  const token = baton('token', 'create', 'prices', '--role', 'app', '--prefix', 'price:')
  const backEnd = connectBackEnd({ nodes, token: 'dev' }),
    page = connect({ nodes, credentials: 'ada' }),
    apps = [],
    migrated = []
  const attached = page.session('price:page', { open: true }),
    late = page.session('price:login', { open: true })
  t.after(() => Promise.all([page.logOut(), ...apps.map(app => app.close())]))
  function faults() {
    try {
      return baton('status')
    } catch (unhealthy) {
      return `${unhealthy.stdout}${unhealthy.stderr}`
    }
  }

  async function start(definition) {
    let connected = 0
    const app = await serve(
      { price: defineSession({ ttlSeconds: 3600, ...definition }) },
      {
        nodes,
        token,
        handleSignals: false,
        log: {
          info() {
            connected++
          },
          error() {},
        },
      },
    )
    apps.push(app)
    await until('the app has reached all nodes', () => connected >= nodes.length)
    return app
  }

  let hasTaskBegun = false,
    letTaskRead
  const taskMayRead = new Promise(resolve => {
    letTaskRead = resolve
  })
  const euros = {
    state: { euros: 0, readers: [] },
    collections: { log: list() },
    authorize: () => 'call',
    calls: {
      set(tx, euros) {
        Object.assign(tx.state, { euros, readers: ['ada'] })
      },
      begin: tx => tx.startTask('report'),
    },
    queries: { show: view => `${view.state.euros} euros` },
    tasks: {
      report: task(
        async context => {
          hasTaskBegun = true
          await taskMayRead
          return `${(await context.state()).euros} euros`
        },
        { attempts: 1 },
      ),
    },
  }
  const cents = {
    stateVersion: 1,
    state: { cents: 0, stamp: '', invited: [], report: '' },
    collections: { log: list() },
    migrate(tx, from) {
      const { state } = tx
      if (state.euros < 0) throw new Error('a negative price')
      migrated.push(tx.session)
      tx.log.append(from)
      Object.assign(state, { cents: state.euros * 100, stamp: randomUUID(), invited: state.readers, euros: undefined })
    },
    authorize: ({ user, state }) => state.invited.includes(user) && 'call',
    calls: { add: (tx, cents) => (tx.state.cents += cents) },
    queries: {
      show: view => `${view.state.cents} cents`,
      all: async view => ({ ...view.state, log: await view.log.size() }),
    },
    tasks: {
      report: task(async context => `${(await context.state()).cents} cents`, {
        attempts: 1,
        done(tx, { result, error }) {
          tx.state.report = result ?? error.code
        },
      }),
    },
  }

  const old = await start(euros),
    price = name => backEnd.session(`price:${name}`)
  const names = ['call', 'query', 'login', 'page', 'task']
  for (const name of [...names, 'broken']) await price(name).call('set', name === 'broken' ? -1 : 2, { open: true })
  assert.equal(await attached.query('show'), '2 euros')
  await price('task').call('begin')
  await until('the task has begun', () => hasTaskBegun)

  const current = await start(cents)
  await t.test('the older app keeps its sessions while it is connected', async () => {
    assert.equal(await price('call').query('show'), '2 euros')
    await assert.rejects(price('call').call('add', 1, { timeoutMs: 500 }), { code: 'no_app' })
    assert.deepEqual(migrated, [])
  })

  const oldHasLeft = old.close()
  await t.test('each kind of request migrates its session first, once', async () => {
    assert.deepEqual((await Promise.all([1, 2, 3].map(() => price('call').call('add', 1)))).sort(), [201, 202, 203])
    const [first, second] = await Promise.all([price('query').query('all'), price('query').query('all')])
    assert.deepEqual([first.cents, first.log, first.stamp], [200, 1, second.stamp])
    assert.equal(await late.query('show'), '200 cents')
    assert.equal(await attached.query('show'), '200 cents')
    assert.equal(await price('new').call('add', 5, { open: true }), 5)
    assert.equal(await price('task').query('show'), '200 cents')
    assert.deepEqual(migrated.sort(), names.map(name => `price:${name}`).sort())
  })

  await t.test('a task of the older app does not read the newer state', async () => {
    letTaskRead()
    await oldHasLeft
    await until('the report', async () => (await price('task').query('all')).report !== '')
    assert.equal((await price('task').query('all')).report, '200 cents')
  })

  await t.test('a failing migrate changes nothing, and the older app gets only older sessions', async () => {
    await assert.rejects(price('broken').call('add', 1), { code: 'upgrade_failed' })
    await assert.rejects(price('broken').query('show'), { code: 'upgrade_failed' })
    await assert.rejects(page.session('price:broken').query('show'), { code: 'upgrade_failed' })
    assert.match(faults(), /price:broken .*\(upgrade_failed\)/)
    await start(euros)
    assert.doesNotMatch(faults(), /upgrade_failed/)
    assert.equal(await price('broken').query('show'), '-1 euros')
    assert.equal(await price('call').query('show'), '203 cents')
    await current.close()
    for (const name of ['call', 'new'])
      await assert.rejects(price(name).query('show', undefined, { timeoutMs: 500 }), {
        code: 'no_app',
        message: /state version 1/,
      })
    assert.match(faults(), /price:call.*\(state_too_new\)/)
    await start(cents)
    assert.doesNotMatch(faults(), /state_too_new/)
  })
}
