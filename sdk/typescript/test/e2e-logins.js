// Logins, the React hooks, and the page of `baton dev`, against real nodes.
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { AppError, defineSession, list, query, serve } from 'baton-sdk'
import { backEnd as connectBackEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'
import { useMembership, usePresence, useQuery } from 'baton-sdk/react'
import { createElement, StrictMode } from 'react'
import { create } from 'react-test-renderer'

let titleRuns = 0,
  titleFailures = 0

const doc = defineSession({
  ttlSeconds: 3600,
  state: { title: '', readers: [], editors: [] },
  collections: { notes: list() },
  authorizeOpen: ({ id, user }) => id.startsWith(`doc:${user}-`),
  authorize: ({ user, opener, state }) =>
    user === opener ? 'close' : state.editors.includes(user) ? 'call' : state.readers.includes(user) && 'listen',
  calls: {
    rename(tx, title) {
      tx.push('title', (tx.state.title = title))
    },
    renameQuietly(tx, title) {
      tx.state.title = title
    },
    note(tx, text) {
      tx.notes.append(text)
    },
    share(tx, user) {
      tx.state.readers.push(user)
    },
    destroy: tx => tx.destroy(),
    setListing: (tx, listing) => tx.setListing(listing),
    promote(tx, user) {
      tx.state.editors.push(user)
      tx.expel(user)
    },
    unshare(tx, user) {
      tx.state.readers = []
      tx.expel(user)
    },
  },
  queries: {
    readers: query(view => view.state.readers, { permission: 'close' }),
    title(view, suffix) {
      titleRuns++
      if (titleFailures > 0) throw new Error(`the database is away, ${--titleFailures} more times`)
      if (view.state.title === 'secret') throw new AppError('hidden', 'the title is secret')
      return view.state.title + (suffix?.text ?? '')
    },
  },
})

async function untilEqual(read, want) {
  for (const deadline = Date.now() + 30_000; !isDeepStrictEqual(await read(), want) && Date.now() < deadline;)
    await sleep(10)
  assert.deepEqual(await read(), want)
}

async function listIds(client, ...args) {
  const ids = []
  for await (const { id } of client.list(...args)) ids.push(id)
  return ids
}

/** Renders a hook in StrictMode, which mounts it twice. `last` is its latest result. */
function renderHook(t, useHook, props) {
  const Probe = props => void (hook.last = useHook(props))
  const tree = props => createElement(StrictMode, null, createElement(Probe, props))
  const hook = { update: props => root.update(tree(props)), unmount: () => root.unmount() }
  t.mock.method(console, 'error', (...args) => assert.match(args[0], /react-test-renderer is deprecated/))
  const root = create(tree(props))
  t.after(hook.unmount)
  return hook
}

/** `cluster` is the output of `baton dev --json`, and `baton` runs a command against it. */
export async function checkLogins(t, cluster, baton) {
  const nodes = cluster.urls,
    token = baton('token', 'create', 'docs', '--role', 'app', '--prefix', 'doc:')
  const app = await serve({ doc }, { nodes, token, handleSignals: false, log: { info() {}, error() {} } })
  t.after(() => app.close())
  const as = user => connect({ nodes, credentials: user }),
    backEnd = connectBackEnd({ nodes, token: 'dev' })
  const handle = (t, user, id) => {
    const client = as(user)
    t.after(() => client.logOut())
    return client.session(id, { open: true })
  }

  await t.test('a user opens, shares, expels and lists', async t => {
    const ada = handle(t, 'ada', 'doc:ada-1'),
      bob = handle(t, 'bob', 'doc:ada-1')
    await assert.rejects(bob.query('title'), { code: 'unknown_session' })
    await Promise.all([ada.call('rename', 'plan'), handle(t, 'ada', 'doc:ada-1').call('note', 'from the phone')])
    await assert.rejects(bob.query('title'), { code: 'permission_denied' })
    await ada.call('share', 'bob')
    assert.equal(await bob.query('title'), 'plan')
    const follow = s =>
      new Promise((resolve, onError) => {
        const results = s.follow('readers', undefined, { onError })[Symbol.asyncIterator]()
        results.next().then(({ value }) => resolve(value), onError)
      })
    for (const read of [s => s.query('readers'), follow]) {
      assert.deepEqual(await read(handle(t, 'ada', 'doc:ada-1')), ['bob']) // her first request
      await assert.rejects(read(handle(t, 'bob', 'doc:ada-1')), { code: 'permission_denied' })
    }
    await assert.rejects(bob.call('rename', 'mine'), { code: 'permission_denied' })
    const pushes = bob.pushes({ after: 0 })
    assert.equal((await pushes.next()).value.value, 'plan')
    await ada.call('unshare', 'bob')
    await assert.rejects(pushes.next(), { code: 'permission_denied' })

    await handle(t, 'bob', 'doc:bob-1').call('rename', 'list')
    assert.deepEqual(await listIds(as('ada'), 'doc'), ['doc:ada-1'])
    assert.deepEqual(await listIds(backEnd, 'doc'), ['doc:ada-1', 'doc:bob-1'])
    assert.deepEqual(await listIds(backEnd, 'doc', { identity: 'bob' }), ['doc:bob-1'])

    const tag = 'user:bob'
    await ada.call('setListing', { tags: [tag], order: 1, summary: { title: 'plan' } })
    await backEnd.session('doc:bob-1').call('setListing', { tags: [tag], order: 2 })
    const { value: latest } = await as('bob').list('doc', { tag }).next()
    const { value: next } = await as('bob').list('doc', { tag, after: latest }).next()
    assert.deepEqual([latest.id, next], ['doc:bob-1', { id: 'doc:ada-1', order: 1, summary: { title: 'plan' } }])
    assert.deepEqual(await listIds(backEnd, 'doc', { tag, openedBy: 'others' }), ['doc:ada-1'])
    await assert.rejects(listIds(as('ada'), 'doc', { tag }), { code: 'permission_denied' })
    await assert.rejects(listIds(backEnd, 'doc', { tag: undefined }), TypeError)
  })

  await t.test('a viewer who is promoted can show a presence at once', async t => {
    const ada = handle(t, 'ada', 'doc:ada-3'),
      bob = handle(t, 'bob', 'doc:ada-3')
    await ada.call('share', 'bob')
    bob.onerror = () => {}
    bob.setPresence('early')
    await assert.rejects(bob.call('note', 'early'), { code: 'permission_denied' })
    await ada.call('promote', 'bob')
    await bob.call('note', 'now')
    bob.setPresence('here')
  })

  await t.test('a back end makes open tokens, and revokes', async t => {
    const credentials = await backEnd.session('doc:eve-1').openToken({ identity: 'eve' })
    const eve = await as(credentials).create({ id: 'doc:eve-1' })
    await eve.join()
    assert.equal((await backEnd.revoke('eve', { forSeconds: 60 })).unreachable.length, 0)
    await assert.rejects(eve.call('rename', 'late'), { code: 'revoked' })
  })

  await t.test('useQuery follows changes, inputs and errors', async t => {
    const session = handle(t, 'ada', 'doc:ada-2'),
      other = handle(t, 'ada', 'doc:ada-2')
    const hook = renderHook(t, ({ text }) => useQuery(session, 'title', { text }), { text: '!' })
    const want = (data, code) => untilEqual(() => [hook.last?.data, hook.last?.error?.code], [data, code])
    await want('!')
    for (let i = 1; i <= 20; i++) void other.call('rename', `v${i}`)
    await want('v20!')
    hook.update({ text: '?' })
    await want('v20?')
    await other.call('rename', 'secret')
    await want('v20?', 'application_error')
    await other.call('renameQuietly', 'quiet')
    await want('quiet?')
    const runs = titleRuns
    hook.last.refresh()
    await untilEqual(() => titleRuns > runs, true)
    await assert.rejects(other.destroy(), { code: 'permission_denied' })
    await other.call('destroy')
    await want('quiet?', 'session_closed')
  })

  await t.test('useQuery needs no push, and stops with its component', async t => {
    const session = handle(t, 'ada', 'doc:ada-3')
    const hook = renderHook(t, props => useQuery(props.session, 'title'), { session })
    await untilEqual(() => hook.last?.data, '')
    await session.call('renameQuietly', 'quiet')
    await untilEqual(() => hook.last.data, 'quiet')
    hook.update({})
    await untilEqual(() => hook.last.data, undefined)
    await session.call('rename', 'settled')
    const before = titleRuns
    for (let i = 0; i < 10; i++) await session.call('rename', 'unseen')
    assert.ok(titleRuns <= before + 1, 'the query still runs')
  })

  await t.test('useQuery tries a failed query again, without a change', async t => {
    const session = handle(t, 'ada', 'doc:ada-5')
    titleFailures = 2
    const hook = renderHook(t, () => useQuery(session, 'title'))
    await untilEqual(() => [hook.last?.data, hook.last?.error], ['', undefined])
  })

  await t.test('the hooks outlast a refusal, stop at a revocation, and forget at a logout', async t => {
    const ada = handle(t, 'ada', 'doc:ada-6'),
      client = as(() => 'kim'),
      session = client.session('doc:ada-6')
    await ada.call('rename', 'plan')
    const hook = renderHook(t, () => ({ ...useQuery(session, 'title'), membership: useMembership(session) }))
    const want = (...values) =>
      untilEqual(
        () => [
          hook.last?.data,
          hook.last?.error?.code,
          hook.last?.membership.isMember,
          hook.last?.membership.error?.code,
        ],
        values,
      )
    await want(undefined, 'permission_denied', false, 'permission_denied')
    await ada.call('promote', 'kim')
    await session.join()
    await want('plan', undefined, true, undefined)
    await ada.call('rename', 'draft')
    await want('draft', undefined, true, undefined)
    await backEnd.revoke('kim', { forSeconds: 60 })
    await want('draft', 'revoked', false, 'revoked')
    await client.logOut()
    await want(undefined, 'logged_out', false, 'logged_out')
  })

  await t.test('usePresence shows the other tabs, also to a later component', async t => {
    const session = handle(t, 'ada', 'doc:ada-4'),
      other = handle(t, 'ada', 'doc:ada-4')
    const want = (hook, values) => untilEqual(() => hook.last?.map(p => [p.identity, p.value]), values)
    const first = renderHook(t, () => usePresence(session))
    await want(first, [])
    await other.join()
    other.setPresence('typing')
    await want(first, [['ada', 'typing']])
    const second = renderHook(t, () => usePresence(session))
    await want(second, [['ada', 'typing']])
    first.unmount()
    other.setPresence(undefined)
    await want(second, [])
  })

  await t.test('baton dev shows state and collections', async () => {
    const { keys, collections } = await (await fetch(`${cluster.page}/session?id=doc:ada-1`)).json()
    assert.equal(atob(keys.find(({ key }) => key.endsWith('/title')).value), '"plan"')
    assert.equal(atob(collections[0].items[0].value), '"from the phone"')
    assert.equal(baton('session', 'get', 'doc:ada-1', 'title'), '"plan"')
  })
}
