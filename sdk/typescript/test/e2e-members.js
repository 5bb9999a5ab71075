// Members, messages and hooks against real nodes. The apps run in the test's process, so that it can deploy them at will.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { AppError, defineSession, serve } from 'baton-sdk'
import { backEnd as connectBackEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'

const note = (tx, ...line) => {
  tx.state.journal.push(line)
}
const ids = view => view.members.map(member => member.id)

const plain = {
  ttlSeconds: 3600,
  state: { journal: [] },
  calls: {
    note(tx, text) {
      note(tx, text, tx.sender ?? tx.member?.id ?? null)
    },
    whisper(tx, [to, text]) {
      tx.to(to).push('said', text)
    },
    say(tx, times) {
      for (let i = 0; i < times; i++) tx.push('said', 'all')
    },
    send(tx, [to, name, input, options]) {
      tx.send(to, options)[name](input)
    },
    stay(tx) {
      tx.setAlarm('remind', { afterMs: 3600_000 })
    },
    refuse() {
      throw new AppError('no', 'never')
    },
    remind(tx) {
      for (const key of ['a/ü', 'b', 'c'])
        tx.setAlarm('remind', { key, at: new Date(Date.now() + (key === 'b' ? 3600_000 : 0)), input: key.length })
      tx.cancelAlarm('remind', { key: 'c' })
    },
  },
  queries: { journal: view => view.state.journal, who: view => ({ ...view.member, members: ids(view) }) },
  alarms: { remind: (tx, input, { key }) => note(tx, key, input) },
}

const hooks = {
  onJoin(tx, member) {
    note(tx, '+', member.id, tx.members.length)
    tx.to(member).push('said', 'welcome')
  },
  onLeave: (tx, member) => note(tx, '-', member.id, tx.members.length),
  onFailure: (tx, { kind, to, name, input, error }) => note(tx, kind, to, name, input, error.code),
  onExpiry(tx) {
    tx.send('room:archive', { open: true }).note(tx.state.journal.length)
    tx.send('room:archive').stay()
  },
}

async function untilEqual(read, want) {
  for (
    const deadline = Date.now() + 30_000;
    !isDeepStrictEqual(await read().catch(String), want) && Date.now() < deadline;
  )
    await sleep(20)
  assert.deepEqual(await read(), want)
}

async function readUpTo(pushes, last) {
  const values = []
  while (values.at(-1) !== last)
    values.push(await pushes.next().then(({ value }) => (value.type === 'gap' ? 'gap' : value.value)))
  return values
}

/** `baton` runs a command against the cluster, which has the API token `dev`. */
export async function checkMembers(t, nodes, baton) {
  const token = baton('token', 'create', 'rooms', '--role', 'app', '--prefix', 'room:', '--sessions', '2')
  const backEnd = connectBackEnd({ nodes, token: 'dev' }),
    stop = new AbortController()
  let app
  /** Starts an app, and ends the former when the new one has reached all nodes. */
  async function deploy(definition) {
    const former = app
    let connected = 0
    app =
      definition &&
      (await serve(
        { room: defineSession(definition) },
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
      ))
    await untilEqual(async () => !app || connected >= nodes.length, true)
    await former?.close()
  }
  t.after(() => {
    stop.abort()
    return deploy()
  })
  async function openRoom(id) {
    const room = await backEnd.create({ id }),
      { ticket } = room
    const wantJournal = (...want) => untilEqual(() => room.query('journal'), want)
    return { room, ticket, wantJournal, page: () => connect({ nodes }).resume(ticket) }
  }
  const follow = session => session.pushes({ after: 0, signal: stop.signal })

  await t.test('a deploy adds and drops the hooks, and they wait for an app that is away', async () => {
    await deploy(plain)
    const { room, page, wantJournal } = await openRoom('room:deploys'),
      [a, b] = [page(), page()]
    const leaveA = await a.join()
    const { id, members } = await a.query('who')
    assert.deepEqual(members, [id])
    await deploy({ ...plain, ...hooks })
    await wantJournal(['+', id, 1])
    await deploy()
    const [, leaveB] = await Promise.all([leaveA(), b.join()])
    const called = b.call('note', 'first')
    await deploy({ ...plain, ...hooks })
    await called
    const other = (await b.query('who')).id,
      journal = [
        ['+', id, 1],
        ['-', id, 0],
        ['+', other, 1],
        ['first', other],
      ]
    await wantJournal(...journal)
    await deploy(plain)
    await leaveB()
    await untilEqual(() => room.query('who'), { members: [] })
    await wantJournal(...journal)
  })

  await deploy({ ...plain, ...hooks })
  await t.test('only its tab reads a private push', async () => {
    const { room, page } = await openRoom('room:private'),
      [a, b] = [page(), page()]
    const headers = { authorization: `Bearer ${a.ticket}` }
    const issued = await fetch(`${nodes[0]}/v1/sessions/${a.id}/listen-tokens`, { method: 'POST', headers })
    const url = nodes[0] + (await issued.json()).url
    const leaves = await Promise.all([a.join(), b.join()])
    const { tab } = await a.query('who')
    await a.call('note', 'over HTTP', { idempotencyKey: 'k' })
    assert.deepEqual(
      (await room.query('journal')).find(line => line[0] === 'over HTTP'),
      ['over HTTP', tab],
    )
    await b.call('whisper', [{ tab }, 'secret'])
    await assert.rejects(room.call('whisper', [{}, 'secret']), { message: /invalid recipient/ })
    await assert.rejects(b.call('say', 300), { code: 'value_too_large', message: /a handler makes at most 256 pushes/ })
    await b.call('say', 1)
    assert.deepEqual(await readUpTo(follow(a), 'all'), ['welcome', 'secret', 'all'])
    assert.deepEqual(await readUpTo(follow(b), 'all'), ['welcome', 'all'])
    for (const reader of [room, page()]) assert.deepEqual(await readUpTo(follow(reader), 'all'), ['all'])
    let events = ''
    for await (const chunk of (await fetch(`${url}&after=0`)).body)
      if ((events += Buffer.from(chunk)).includes('"all"')) break
    assert.doesNotMatch(events, /secret|welcome|gap/)
    await Promise.all(leaves.map(leave => leave()))
  })

  await t.test('a tab that is closed leaves', async () => {
    const { room, ticket } = await openRoom('room:closed')
    const script = `import { connect } from '${import.meta.resolve('baton-sdk/client')}'
      await connect({ nodes: '${nodes}' }).resume('${ticket}').join()
      console.log('attached')
      setInterval(() => {}, 1000)`
    const tab = spawn(process.execPath, ['--input-type=module', '-e', script])
    await once(tab.stdout, 'data')
    await untilEqual(async () => (await room.query('journal')).length, 1)
    tab.kill('SIGKILL')
    await untilEqual(async () => (await room.query('journal')).map(line => line[0]), ['+', '-'])
  })

  await t.test('an expired session runs its hook', async () => {
    await deploy({ ...plain, ...hooks, ttlSeconds: 1 })
    const { room } = await openRoom('room:brief')
    await room.call('note', 'last')
    await untilEqual(() => backEnd.session('room:archive').query('journal'), [[1, 'room:brief']])
    await deploy({ ...plain, ...hooks })
  })

  await t.test("messages stay within the app's token, and return to onFailure", async () => {
    const { room, wantJournal } = await openRoom('room:sender'),
      open = true
    await assert.rejects(room.call('send', ['counter:1', 'reset']), { code: 'permission_denied' })
    await room.call('send', ['room:new', 'note', 'early'])
    await room.call('send', ['room:new', 'note', 'hello', { open }])
    await room.call('send', ['room:third', 'note', 'hello', { open }])
    await room.call('send', ['room:new', 'refuse', 1])
    await wantJournal(
      ['message', 'room:new', 'note', 'early', 'unknown_session'],
      ['message', 'room:third', 'note', 'hello', 'quota_exceeded'],
      ['message', 'room:new', 'refuse', 1, 'no'],
    )
    assert.deepEqual(await backEnd.session('room:new').query('journal'), [['hello', 'room:sender']])
  })

  await t.test('alarms have keys, and a time of day', async () => {
    const { room, wantJournal } = await openRoom('room:alarms')
    await room.call('remind')
    await wantJournal(['a/ü', 3])
  })
}
