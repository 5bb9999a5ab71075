// Installs the package into a clean folder, and tests it against `baton dev`. BATON_BIN replaces bin/baton.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { checkChats } from './e2e-ai.js'
import { checkLogins } from './e2e-logins.js'
import { checkMembers } from './e2e-members.js'
import { checkVersions } from './e2e-versions.js'
import { checkLibrary } from './library.js'

const repo = path => fileURLToPath(new URL(`../../../${path}`, import.meta.url))
const bin = process.env.BATON_BIN ?? repo('bin/baton')
const run = (cwd, command, ...args) => execFileSync(command, args, { cwd, encoding: 'utf8', stdio: 'pipe' }).trim()

/** Starts a process. Its method `until` resolves to the match of a pattern in its output. */
function start(command, args, options) {
  const child = spawn(command, args, options)
  child.output = ''
  child.exited = once(child, 'close')
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', data => child.emit('output', (child.output += data)))
  child.until = async pattern => {
    while (!pattern.test(child.output)) {
      await Promise.race([
        once(child, 'output'),
        child.exited.then(() => assert.fail(`${command} has exited:\n${child.output}`)),
      ])
    }
    return pattern.exec(child.output)
  }
  return child
}

async function freeAddress() {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address()
  await once(server.close(), 'close')
  return `127.0.0.1:${port}`
}

async function nextValue(pushes, topic) {
  for (;;) {
    const { value: event } = await pushes.next()
    assert.equal(event?.type, 'push')
    if (event.topic === topic) return event.value
  }
}

test('the README links to the quick start, which has fewer than 30 lines', () => {
  const files = ['app.js', 'public/index.html'].map(name => readFileSync(repo(`examples/quickstart/${name}`), 'utf8'))
  assert.ok(readFileSync(repo('README.md'), 'utf8').includes('(examples/quickstart/app.js)'))
  assert.ok(files.join('').split('\n').length < 30)
})

test('the package against three nodes', { timeout: 300_000 }, async t => {
  const dir = mkdtempSync(join(tmpdir(), 'baton-sdk-')),
    folder = join(dir, 'app')
  const children = []
  t.after(async () => {
    for (const child of children.reverse()) {
      child.kill(child.spawnfile === bin ? 'SIGTERM' : 'SIGKILL')
      await child.exited
    }
    rmSync(dir, { recursive: true })
  })

  const archive = run(repo('sdk/typescript'), 'npm', 'pack', '--silent', '--pack-destination', dir)
  cpSync(repo('examples/quickstart'), folder, { recursive: true })
  for (const name of ['counter.js', 'library.js', 'e2e-app.js'])
    cpSync(repo(`sdk/typescript/test/${name}`), join(folder, name))
  run(folder, 'npm', 'install', '--prefer-offline', '--no-audit', '--no-fund', join(dir, archive))
  const { connect, Keys } = await import(pathToFileURL(join(folder, 'node_modules/baton-sdk/dist/client.js')))
  const { backEnd } = await import(pathToFileURL(join(folder, 'node_modules/baton-sdk/dist/backend.js')))

  const metrics = await freeAddress()
  const dev = start(bin, ['dev', '--json', '--http', metrics, '--dir', join(dir, 'data'), '--', 'node', 'app.js'], {
    cwd: folder,
  })
  children.push(dev)
  const cluster = JSON.parse((await dev.until(/^\{.*\}$|^\{$[^]*?^\}$/m))[0])
  const nodes = cluster.urls
  const client = backEnd({ nodes, token: 'dev' })
  const baton = (...args) => run(dir, bin, ...args, '--addr', cluster.nodes[0].mgmt_addr, '--pki', cluster.pki)
  const curl = (path, ...args) =>
    run(dir, 'curl', '-sS', '--noproxy', '*', '-H', 'Authorization: Bearer dev', ...args, nodes[0] + path)

  async function logBytes() {
    baton('settings') // returns when the node has all committed entries
    return Number(/^baton_log_bytes_total (\S+)/m.exec(await (await fetch(`http://${metrics}/metrics`)).text())[1])
  }

  const appToken = baton('token', 'create', 'e2e', '--role', 'app')
  function startApp() {
    const app = start('node', ['e2e-app.js'], {
      cwd: folder,
      env: { ...process.env, BATON_NODES: nodes[0], BATON_APP_TOKEN: appToken },
    })
    children.push(app)
    return app
  }
  const allConnected = /(baton: connected to [^]*){3}/

  /** Opens a session, and follows its pushes until the subtest ends. */
  async function follow(t, id) {
    const session = await client.create({ id })
    const { ticket } = session
    const stop = new AbortController()
    t.after(() => stop.abort())
    return { session, ticket, pushes: session.pushes({ after: 0, signal: stop.signal }) }
  }

  /** Calls `add` from several callers until `disturb` has ended, and checks that each call took effect once. */
  async function addDuring(id, disturb) {
    const session = client.session(id),
      replies = [await session.call('add', 1, { open: true })]
    let disturbed = false
    await Promise.all([
      disturb().finally(() => {
        disturbed = true
      }),
      ...Array.from({ length: 4 }, async () => {
        while (!disturbed) replies.push(await session.call('add', 1))
      }),
    ])
    assert.deepEqual(
      replies.sort((a, b) => a - b),
      replies.map((_, i) => i + 1),
    )
    assert.equal(await session.query('get'), replies.length)
  }

  await t.test('the quick start', async () => {
    assert.match(curl('/') + curl('/baton.js'), /counter\.pushes[^]*baton\.mux\.1/)
    const { url } = JSON.parse(curl('/v1/sessions/counter:1/listen-tokens?open', '-X', 'POST'))
    const page = start('curl', ['-sSN', '--noproxy', '*', nodes[0] + url])
    children.push(page)
    await page.until(/^id:/m)
    assert.equal(curl('/v1/sessions/counter:1/calls/add?open', '-d', '5'), '5')
    await page.until(/^data: {"topic":"count","value":5}$/m)

    await dev.until(allConnected)
    dev.output = ''
    writeFileSync(join(folder, 'app.js'), readFileSync(join(folder, 'app.js'), 'utf8').replace('add(', 'plus('))
    await dev.until(allConnected)
    assert.equal(curl('/v1/sessions/counter:1/calls/plus', '-d', '1'), '6')
  })

  await t.test('baton dev restarts an app that exits, and again when its syntax error is fixed', async () => {
    const file = join(folder, 'app.js'),
      source = readFileSync(file, 'utf8')
    writeFileSync(file, source + '(')
    await dev.until(/SyntaxError[^]*restarting it[^]*it starts again when a file changes/)
    writeFileSync(file, source)
    assert.equal(curl('/v1/sessions/counter:1/calls/plus', '-d', '1'), '7')
  })

  await t.test('the page of baton dev deploys and kills the app, and shows its errors', async () => {
    const press = async path => assert.equal((await fetch(`${cluster.page}/${path}`, { method: 'POST' })).status, 204)
    dev.output = ''
    await press('app/deploy')
    await dev.until(/(baton: connected to [^]*){3}baton: leaving/)
    await press('app/kill')
    await dev.until(/killed.*restarting it/)
    assert.equal(curl('/v1/sessions/counter:1/calls/plus', '-d', '0'), '7')
    assert.ok(
      (await (await fetch(`${cluster.page}/errors`)).json()).some(
        ({ source, text }) => source === 'app' && text.includes('SyntaxError'),
      ),
    )
  })

  await t.test('a call waits for an app until its deadline', async () => {
    await assert.rejects(client.session('tally:0').call('add', 1, { open: true, timeoutMs: 1000 }), {
      retryable: true,
      code: /^(no_app|deadline_exceeded)$/,
    })
  })

  let app = startApp()
  await app.until(allConnected)

  await t.test('collections', async t => {
    const session = await client.create({ id: 'library:1' })
    await checkLibrary(session, async () => {
      while (JSON.parse(baton('session', 'show', 'library:1', '--json')).contents.tasks.length > 0) await sleep(10)
    })
    assert.match(baton('session', 'show', 'library:1'), /^list "app:notes", items 11, /m)
    assert.equal(baton('session', 'items', 'library:1', 'notes', '--limit', '1'), '1\t"again"')
    assert.deepEqual(JSON.parse(baton('session', 'items', 'library:1', 'files', '--prefix', 'a/😀', '--json')), {
      key: 'a/😀',
      value: '',
      value_base64: '/wA=',
    })

    const before = await logBytes(),
      appends = 100
    for (let i = 0; i < appends; i++) await session.call('add', ['x'.repeat(98)])
    const each = ((await logBytes()) - before) / appends
    t.diagnostic(`adding 100 bytes to a list of 900 KB writes ${each} bytes of log`)
    assert.ok(each < 917)
  })

  await t.test('calls, queries and errors', async t => {
    const { session, ticket, pushes } = await follow(t, 'tally:a/é')
    for (let i = 0; i < 2; i++) assert.equal(await session.call('add', 2, { idempotencyKey: 'k' }), 2)
    await assert.rejects(session.call('add', 3, { idempotencyKey: 'k' }), { code: 'idempotency_key_reused' })
    await assert.rejects(session.call('crash'), { code: 'handler_error', message: 'broken' })
    await assert.rejects(session.call('add', -3), {
      code: 'application_error',
      appCode: 'negative',
      message: 'the count cannot be negative',
    })
    await assert.rejects(session.call('add', 'two'), { code: 'bad_payload' })
    await assert.rejects(session.call('nothing'), { code: 'unknown_method' })
    await assert.rejects(session.query('add', 1), { code: 'not_read_only' })
    await assert.rejects(client.create({ id: session.id }), { code: 'session_exists' })
    const { value, lastPush } = await session.snapshot('get')
    assert.deepEqual([value, parseInt(lastPush)], [2, 1])

    const page = connect({ nodes }).resume(ticket)
    const leave = await page.join()
    assert.equal(await page.call('add', 1), 3)
    await assert.rejects(page.call('crash'), { code: 'handler_error', message: /^the handler has failed; the logs/ })
    await assert.rejects(page.call('reset'), { code: 'permission_denied' })
    await assert.rejects(new Keys(page).put('count', 9), { code: 'permission_denied' })
    await new Keys(session).put('count', 9)
    assert.equal(await page.call('get'), 3)
    await session.call('reset')
    assert.equal(await page.query('get'), 0)
    await leave()

    assert.deepEqual([await nextValue(pushes, 'count'), await nextValue(pushes, 'count')], [2, 3])
    await session.call('close')
    assert.equal((await pushes.next()).done, true)
    await session.destroy()
  })

  await t.test('keys and listen tokens', async t => {
    const { session } = await follow(t, 'plain')
    const keys = new Keys(session)
    assert.deepEqual(
      [await keys.get('a/b'), await keys.cas('a/b', undefined, [1]), await keys.cas('a/b', [2], 3)],
      [undefined, true, false],
    )
    assert.deepEqual(
      [await keys.get('a/b'), await keys.incr('n', 2), await keys.delete('n'), await keys.delete('n')],
      [[1], 2, true, false],
    )
    const response = await fetch((await session.listenToken({ ttlSeconds: 60 })).url)
    assert.equal(response.headers.get('content-type'), 'text/event-stream')
    await response.body.cancel()
  })

  await t.test('a page has the API of a back end', async t => {
    const stop = new AbortController(),
      page = await connect({ nodes }).create()
    t.after(() => {
      stop.abort()
      return page.destroy()
    })
    for (const session of [page, client.session(page.id)]) {
      const keys = new Keys(session)
      assert.deepEqual(
        [await keys.get('a/b'), await keys.cas('a/b', undefined, [1]), await keys.cas('a/b', [2], 3)],
        [undefined, true, false],
      )
      assert.deepEqual(
        [await keys.get('a/b'), await keys.incr('n', 2), await keys.delete('n'), await keys.delete('n')],
        [[1], 2, true, false],
      )
      await keys.put('a/b', null)
      assert.deepEqual([await keys.get('a/b'), await keys.delete('a/b')], [null, true])
      const large = new Uint8Array(600_000).fill(255)
      assert.deepEqual(
        [
          await session.query('echo', large),
          await session.query('echo', new Uint8Array()),
          await session.query('echo'),
        ],
        [large, new Uint8Array(), null],
      )
    }
    const inputs = [{ a: 1 }, ...['t\n[1]', 'text'].map(text => Buffer.from(text)), Uint8Array.of(255)],
      seen = []
    for (const input of inputs) await page.call('kv.push', input)
    for (const session of [page, client.session(page.id)]) {
      const pushes = session.pushes({ after: 0, signal: stop.signal }),
        events = []
      for (const _ of inputs) events.push((await pushes.next()).value)
      seen.push([events, (await session.snapshot('echo')).lastPush])
    }
    assert.deepEqual(seen[0], seen[1])
    assert.equal(seen[0][1], seen[0][0].at(-1).id)
  })

  await t.test('two tabs with one ticket call for ever', async t => {
    const { ticket } = await follow(t, 'job:tabs'),
      tabs = [1, 2].map(() => connect({ nodes }).resume(ticket))
    await Promise.all(
      tabs.map(async tab => {
        const leave = await tab.join()
        for (let i = 0; i < 20; i++) assert.equal((await tab.call('large', 60_000)).length, 60_000) // more than idempotency records hold
        await leave()
      }),
    )
  })

  await t.test('an alarm and a task', async t => {
    const { session, pushes } = await follow(t, 'tally:1')
    await session.call('start', 2)
    const values = { sum: [], count: [] }
    while (values.count.at(-1) !== 5 && values.count.length < 3) {
      const { topic, value } = (await pushes.next()).value
      values[topic].push(value)
    }
    assert.deepEqual(
      values.sum,
      [0, 1].map(index => ({ key: 'a', attempt: 1, index, value: index + 1 })),
    )
    assert.equal(values.count.at(-1), 5)
    assert.equal(await session.call('stop'), false)
  })

  await t.test('members, messages and hooks', t => checkMembers(t, nodes, baton))
  await t.test('state versions', t => checkVersions(t, nodes, baton))
  const order = await follow(t, 'order:1')
  await order.session.call('pay') // its failures are listed during the next tests
  await t.test('logins and React', t => checkLogins(t, cluster, baton))
  await t.test('chats', t => checkChats(t, nodes, baton, logBytes))

  await t.test('failed work goes to onFailure', async t => {
    const { session, pushes } = await follow(t, 'hooked:1'),
      error = { code: 'handler_error', message: 'a bug' }
    await session.call('pay')
    const failures = [await nextValue(pushes, 'failure'), await nextValue(pushes, 'failure')]
    assert.deepEqual(
      failures.sort((a, b) => a.kind.localeCompare(b.kind)),
      [
        { kind: 'alarm', name: 'renew', key: '', input: 'r', error },
        { kind: 'task', name: 'charge', key: '', input: 9, error, outcome: { key: '', result: 'receipt' } },
      ],
    )
  })

  await t.test('work that keeps failing is listed, and an operator retries or discards it', async () => {
    const { session, pushes } = order
    const kept = () => JSON.parse(baton('session', 'show', 'order:1', '--json')).contents.failures
    while (kept().length < 2) await sleep(200)
    assert.match(
      baton('session', 'show', 'order:1'),
      /failure \w{16}, result of task "order:charge", key "", since .*: handler_error "a bug"/,
    )
    assert.equal(JSON.parse(baton('session', 'list', '--failures', '--json')).failed_work, 2)
    assert.throws(() => baton('session', 'retry', 'order:1'), /2 of 2 failures are still kept/)

    const { id } = kept().find(failure => failure.kind === 'alarm')
    assert.match(baton('session', 'discard', 'order:1', '--failure', id), /alarm .*renew.*: discarded$/)
    assert.throws(() => baton('session', 'retry', 'order:1', '--failure', id), /keeps no failure/)
    await session.call('fix')
    assert.deepEqual([await nextValue(pushes, 'applied'), kept()], ['receipt', []])
    assert.match(baton('session', 'show', 'order:1'), /retry[^]*discard/)
  })

  await t.test('an oversized result fails only its own call', async t => {
    const { session } = await follow(t, 'job:0')
    assert.equal((await session.call('large', 10_000)).length, 10_000)
    await assert.rejects(session.call('large', 5e6), { code: 'reply_too_large' })
    await assert.rejects(session.call('large', 9e6), { code: 'bad_payload' })
    for (const depth of [1001, 20_000]) await assert.rejects(session.call('deep', depth), { code: 'bad_payload' })
    assert.doesNotMatch(app.output, /retrying/)
  })

  await t.test('a deploy loses no call, and lets a task finish', async t => {
    const { session, pushes } = await follow(t, 'job:1'),
      old = app
    await session.call('start')
    assert.equal((await nextValue(pushes, 'wait')).value, old.pid)
    await addDuring('tally:2', async () => {
      await (app = startApp()).until(allConnected)
      old.kill('SIGTERM')
      await old.until(/baton: leaving/)
      old.kill('SIGUSR2')
      assert.deepEqual(await old.exited, [0, null])
    })
    assert.equal(await nextValue(pushes, 'done'), 'finished')
  })

  await t.test('a kill of the app loses no call, and a task resumes', async t => {
    const { session, pushes } = await follow(t, 'job:2')
    await session.call('start')
    await nextValue(pushes, 'wait')
    await addDuring('tally:3', async () => {
      app.kill('SIGKILL')
      await (app = startApp()).until(allConnected)
    })
    assert.equal(await nextValue(pushes, 'done'), 'resumed')
  })

  await t.test('a call that kills its app fails after four attempts', async () => {
    await addDuring('tally:4', async () => {
      const refused = assert.rejects(client.session('job:2').call('die', null, { timeoutMs: 60_000 }), {
        code: 'app_crashed',
      })
      for (let deaths = 0; deaths < 4; deaths++) {
        await Promise.race([app.exited, refused])
        app = startApp()
      }
      await refused
    })
    assert.equal(await client.session('job:2').call('pid'), app.pid)
  })

  await t.test('a revoked app is refused', async () => {
    baton('token', 'revoke', 'e2e')
    await app.until(/baton: refused by .*revoked/)
  })

  await t.test('Ctrl-C lets the app leave', async () => {
    dev.output = ''
    dev.kill('SIGINT')
    assert.deepEqual(await dev.exited, [0, null])
    assert.match(dev.output, /baton: leaving/)
  })
})
