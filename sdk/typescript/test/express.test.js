// What only the store for Express has. test/logins has the rules that all stores share.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import express from 'express'
import { backEnd } from '../dist/backend.js'
import { clearFormer, LoginEndedError, LoginStore } from '../dist/express.js'
import { startDev } from './start-dev.js'

const dev = await startDev(['--port', '0'])
after(() => dev.stop())
const client = backEnd({ nodes: dev.cluster.urls, token: dev.cluster.token })
const user = session => session.user
const call = (req, method) => promisify(req.session[method]).call(req.session)

/** Starts a site with one browser. `visit` runs a handler in a request, and returns the operations that it has sent. */
async function startSite(t, options) {
  let sent = []
  const logins = site => {
    const own = client.logins(site)
    const note =
      name =>
      (...args) => (sent.push(name), own[name](...args))
    return new Proxy({}, { get: (_, name) => note(name) })
  }
  const store = new LoginStore({ site: crypto.randomUUID(), user, client: { logins }, ...options })
  const middleware = store.middleware({ secret: 's', resave: true, saveUninitialized: false })
  const site = { store, cookie: '' }
  const server = express()
    .use(middleware, async (req, res) => res.json((await site.handler(req), req.session)))
    .use((error, _req, res, _next) => res.status(error.status ?? 500).json(String(error)))
    .listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close().closeAllConnections())
  site.visit = async (handler = () => {}) => {
    site.handler = handler
    sent = []
    const response = await fetch(`http://127.0.0.1:${server.address().port}`, { headers: { cookie: site.cookie } })
    site.cookie = response.headers.get('set-cookie')?.split(';')[0] ?? site.cookie
    return { status: response.status, body: await response.json(), sent }
  }
  /** Returns the request of a WebSocket's upgrade. */
  site.connect = async () => {
    const req = { url: '/', headers: { cookie: site.cookie } }
    await promisify(middleware)(req, {})
    return req
  }
  return site
}

test('bad settings say what to write', () => {
  for (const [options, message] of [
    [{ site: undefined }, /set site to/],
    [{ site: 'login:shop:' }, /set site to/],
    [{ user: 'userId' }, /set user to/],
    [{ secret: 'x'.repeat(32) }, /remove secret/],
    [{ prefix: 'login:' }, /replace prefix/],
    [{ ttl: 5 }, /remove ttl/],
    [{ ttlSeconds: '5' }, /set ttlSeconds/],
    [{ independent: 'theme' }, /set independent/],
    [{ independent: ['a*b'] }, /set independent/],
    [{ independent: ['co*'] }, /matches cookie/],
  ])
    assert.throws(() => new LoginStore({ site: 'shop', user, client, ...options }), { name: 'TypeError', message })
})

test('a user is no object, is valid Unicode, and depends on no independent field', async t => {
  for (const [options, value, message] of [
    [{}, { id: 7 }, /a user is a string or a number/],
    [{}, '\ud800', /not valid Unicode/],
    [{ independent: ['us*'] }, 'ada', /depends on an independent field/],
  ]) {
    const { visit } = await startSite(t, options)
    assert.match((await visit(req => (req.session.user = value))).body, message)
  }
})

test('a user whom Passport has logged in is not taken for anonymous', async t => {
  const { visit } = await startSite(t)
  assert.match((await visit(req => (req.session.passport = { user: 7 }))).body, /Passport has logged a user in/)
  assert.deepEqual((await visit(req => (req.session.passport = {}))).sent, ['save'])
})

test('a read is one request, and a rotation one write', async t => {
  const site = await startSite(t)
  assert.deepEqual((await site.visit()).sent, [])
  assert.deepEqual((await site.visit(req => Object.assign(req.session, { user: 'ada', a: 1 }))).sent, ['save'])
  assert.deepEqual((await site.visit()).sent, ['load'])
  assert.ok(!(await site.visit(req => delete req.session.user && (req.session.user = 'ada'))).sent.includes('save'))
  const [{ id }] = await site.store.list('ada')
  const rotation = await site.visit(async req => {
    await call(req, 'regenerate')
    req.session.user = 'ada'
  })
  assert.deepEqual(rotation.sent, ['load', 'save'])
  assert.deepEqual(
    (await site.store.list('ada')).map(login => login.id),
    [id],
  )
  assert.equal((await site.visit()).body.user, 'ada')
})

test('a field that a deploy makes independent is no change, and leaves its former place', async t => {
  const name = crypto.randomUUID()
  const before = await startSite(t, { site: name })
  const later = await startSite(t, { site: name, independent: ['theme'] })
  for (const [first, second] of [
    [before, later],
    [later, before],
  ]) {
    await first.visit(req => Object.assign(req.session, { user: 'ada', theme: 'dark' }))
    second.cookie = first.cookie
    assert.ok(!(await second.visit()).sent.includes('save'))
    await second.visit(req => delete req.session.theme)
    assert.equal((await first.visit()).body.theme, undefined)
  }
})

test("a socket's regenerate ends the former cookie at once, and endAll cannot miss the login", async t => {
  const site = await startSite(t)
  await site.visit(req => (req.session.user = 'ada'))
  const socket = await site.connect()
  await call(socket, 'regenerate')
  assert.equal((await site.visit()).body.user, undefined)
  assert.equal(await site.store.endAll('ada'), 1)
  socket.session.user = 'ada'
  await assert.rejects(call(socket, 'save'), LoginEndedError)
})

test('a message after a repeated logout begins a new login, which can get no user', async t => {
  const site = await startSite(t)
  for (const [field, status] of [
    ['user', 409],
    ['message', 200],
  ]) {
    await site.visit(req => (req.session.user = 'ada'))
    const response = await site.visit(async req => {
      await site.store.endAll('ada')
      delete req.session.user
      await call(req, 'save')
      req.session[field] = 'ada'
    })
    assert.equal(response.status, status)
  }
  assert.equal((await site.visit()).body.message, 'ada')
})

test('revoking a user ends her logins', async t => {
  const site = await startSite(t)
  await site.visit(req => (req.session.user = 'eve'))
  assert.equal((await client.revoke('eve', { forSeconds: 60 })).logins, 1)
  assert.equal((await site.visit()).body.user, undefined)
})

// In Redis, `touch` changes only the key's TTL, so the date in a stored cookie is too early.
test('an import does not guess the expiry of a session in Redis', async t => {
  const { store } = await startSite(t)
  const stored = { cookie: { originalMaxAge: 60_000, expires: new Date(Date.now() + 1000) }, user: 'ada' }
  const source = { all: done => done(null, { id: stored }), prefix: 'sess:' }
  await assert.rejects(store.import({ ...source, client: {} }), /cannot tell when its sessions expire/)
})

const newSession = (user, more) => ({
  cookie: { originalMaxAge: 3_600_000, expires: new Date(Date.now() + 60_000) },
  user,
  ...more,
})
const idOf = name => name.padEnd(32, '-')

test('an import names each login that it cannot copy, and goes on only with onSkip', async t => {
  const { store } = await startSite(t)
  const odd = { large: { text: 'x'.repeat(900_000) }, dated: { since: new Date() }, bare: { cookie: undefined } }
  const sessions = { [idOf('ada')]: newSession('ada'), [idOf('long')]: newSession('long'.repeat(100)) }
  for (const [name, more] of Object.entries(odd)) sessions[idOf(name)] = newSession(name, more)
  const source = {
    all: done => done(new SyntaxError('a session is no JSON')),
    ids: done => done(null, [...Object.keys(sessions), idOf('broken')]),
    get: (id, done) => (sessions[id] ? done(null, sessions[id]) : done(new SyntaxError())),
  }
  await assert.rejects(store.import(source), /the login "dated-…" of the user "dated": JSON would change .*onSkip/)
  const [skipped, counts] = [[], []]
  const onSkip = error => skipped.push(error.message.match(/"(\w+)/)[1])
  assert.equal(await store.import(source, { onSkip, progress: count => counts.push(count) }), 1)
  assert.deepEqual([skipped.sort(), counts], [['bare', 'broken', 'dated', 'large', 'long'], [1]])
})

test('the way back keeps the expiry, and notices a wrong store and an ignored deletion', async t => {
  const { store } = await startSite(t)
  const sessions = { [idOf('ada')]: newSession('ada'), [idOf('bob')]: newSession('bob') }
  const source = {
    all: done => done(null, sessions),
    set: (id, session, done) => done(null, (sessions[id] = session)),
    destroy: (_, done) => done(),
  }
  await store.import(source)
  await assert.rejects(store.moveBack(source), /has served no save or logout.*is up to date: run `baton logins reset/)
  const options = { apply: true, batonIsCurrent: true, exclusive: true }
  await store.endAll('bob')
  await assert.rejects(store.moveBack(source, { apply: true, exclusive: true }), /as after a rehearsal/)
  const wrong = { ...source, all: done => done(null, { [idOf('eve')]: newSession('eve') }) }
  await assert.rejects(store.moveBack(wrong, options), /no login of the former store lives on/)
  await assert.rejects(store.moveBack(source, options), /still has a login that was deleted/)
  await store.moveBack({ ...source, destroy: (id, done) => done(null, delete sessions[id]) }, options)
  assert.deepEqual(Object.keys(sessions), [idOf('ada')])
  assert.ok(sessions[idOf('ada')].cookie.expires - Date.now() < 120_000)
})

test('the way back leaves alone a site that shares the former store', async t => {
  const { store } = await startSite(t)
  const sessions = { [idOf('ada')]: newSession('ada'), [idOf('bob')]: newSession('bob') }
  sessions[idOf('admin:eve')] = newSession('eve', { count: 0 })
  const source = {
    all: done => done(null, sessions),
    set: (id, session, done) => done(null, (sessions[id] = session)),
    destroy: (id, done) => done(null, delete sessions[id]),
  }
  await store.import(source)
  await store.endAll('bob')
  assert.equal((await store.moveBack(source)).kept, 2)
  await assert.rejects(store.moveBack(source, { apply: true, batonIsCurrent: true }), /does another site share/)
  await assert.rejects(clearFormer(source), /does another site share/)
  const { cookie } = newSession('eve')
  const owns = id => !id.startsWith('admin:')
  sessions[idOf('admin:eve')] = sessions[idOf('admin:new')] = { cookie, user: 'eve', count: 42 }
  await store.moveBack(source, { apply: true, batonIsCurrent: true, owns })
  assert.deepEqual(
    Object.values(sessions).map(({ user, count }) => [user, count]),
    [
      ['ada', undefined],
      ['eve', 42],
      ['eve', 42],
    ],
  )
  assert.equal(await clearFormer(source, { owns }), 1)
  assert.deepEqual(Object.keys(sessions), [idOf('admin:eve'), idOf('admin:new')])
})

test("the way back leaves alone the other data under the former store's prefix", async t => {
  const { store } = await startSite(t)
  const texts = { settings: '{"theme":"dark"}', token: 'no JSON', visits: '17' }
  for (const name of ['ada', 'bob']) texts[idOf(name)] = JSON.stringify(newSession(name))
  const get = async id => {
    if (id === 'a-set') throw new Error('WRONGTYPE Operation against a key holding the wrong kind of value')
    return JSON.parse(texts[id])
  }
  const source = {
    all: done => done(new TypeError("Cannot create property 'id' on number '17'")), // as in connect-redis
    ids: done => done(null, [...Object.keys(texts), 'a-set']),
    get: (id, done) => get(id).then(session => done(null, session), done),
    set: (id, session, done) => done(null, (texts[id] = JSON.stringify(session))),
    destroy: (id, done) => done(null, delete texts[id]),
  }
  await store.import(source, { onSkip() {} })
  await store.endAll('bob')
  const options = { apply: true, batonIsCurrent: true, exclusive: true }
  await assert.rejects(store.moveBack(source, options), /"t…".*pass skipUnreadable/)
  await assert.rejects(clearFormer(source, options), /pass skipUnreadable/)
  options.skipUnreadable = true
  assert.equal((await store.moveBack(source, options)).deleted, 1)
  assert.equal(await clearFormer(source, options), 1)
  await assert.rejects(clearFormer(source, options), /has no session of your site/)
  assert.deepEqual(Object.keys(texts), ['settings', 'token', 'visits'])
})

test("an import does not replace the former store's ttl by the default", async t => {
  const source = {
    all: done => done(null, { [idOf('ada')]: { cookie: { originalMaxAge: null }, user: 'ada' } }),
    ttl: 900,
  }
  await assert.rejects((await startSite(t)).store.import(source), /set ttlSeconds: 900/)
  assert.equal(await (await startSite(t, { ttlSeconds: 900 })).store.import(source), 1)
})

test('a refusal without a callback is printed', async t => {
  const { store } = await startSite(t)
  const printed = new Promise(resolve => t.mock.method(console, 'error', resolve))
  store.set(idOf('ada'), newSession('ada'))
  assert.match((await printed).message, /pass set the object that get has returned/)
})

test('a changed login is parsed only for its load', async t => {
  const { visit } = await startSite(t, { independent: ['theme'] })
  await visit(req => Object.assign(req.session, { user: 'ada', visits: 1, theme: 'dark' }))
  const parse = t.mock.method(JSON, 'parse')
  assert.deepEqual((await visit(req => req.session.visits++)).sent, ['load', 'save'])
  assert.equal(parse.mock.calls.filter(({ arguments: [text] }) => text.includes('"visits":1')).length, 1)
})
