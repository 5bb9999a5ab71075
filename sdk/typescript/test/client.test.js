// Scripted servers produce the failures. e2e.js tests the client against real nodes.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { backEnd } from 'baton-sdk/backend'
import { BatonError, connect, Keys } from 'baton-sdk/client'

/** Starts three servers. The nth request, at whichever server, gets the nth response; the last is repeated. */
async function script(t, responses, options) {
  const requests = [],
    nodes = []
  for (const node of [0, 1, 2]) {
    const server = createServer(async (request, response) => {
      requests.push({ node, url: request.url, headers: request.headers, body: await text(request), response })
      responses[Math.min(requests.length, responses.length) - 1](response, requests)
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    t.after(() => server.close().closeAllConnections())
    nodes.push(`http://127.0.0.1:${server.address().port}`)
  }
  const client = backEnd({ nodes, token: 'token', attemptTimeoutMs: 60_000, ...options })
  return { requests, nodes, client, session: client.session('cart:a/b') }
}

const json = (status, body) => response => response.writeHead(status).end(JSON.stringify(body))
const events = body => response => response.writeHead(200, { 'content-type': 'text/event-stream' }).end(body)
const reset = response => response.destroy()
const silence = () => {}

test('a call is retried at other nodes with the same key', async t => {
  const { session, requests } = await script(t, [
    reset,
    json(503, { code: 'unavailable', retryable: true }),
    json(502, 'proxy'),
    json(500, 'proxy'),
    json(200, 5),
  ])
  assert.equal(await session.call('add', { n: 1 }, { open: true }), 5)
  assert.equal(new Set(requests.slice(0, 3).map(r => r.node)).size, 3)
  assert.equal(new Set(requests.map(r => r.headers['idempotency-key'])).size, 1)
  assert.deepEqual(
    [requests[3].url, requests[3].body, requests[3].headers.authorization],
    ['/v1/sessions/cart%3Aa%2Fb/calls/add?open', '{"n":1}', 'Bearer token'],
  )
  await session.call('add')
  assert.notEqual(requests[5].headers['idempotency-key'], requests[0].headers['idempotency-key'])
})

test("a proxy's 404 is retried once a node has responded", async t => {
  const { session } = await script(t, [json(404, 'proxy'), json(200, 1), json(404, 'proxy'), json(200, 2)])
  await assert.rejects(session.call('add'), { code: 'bad_response' })
  assert.deepEqual([await session.call('add'), await session.call('add')], [1, 2])
})

test('a silent node is left, and a slow node may still respond', async t => {
  const silent = await script(t, [silence, json(200, 'second')], { attemptTimeoutMs: 20 })
  assert.equal(await silent.session.call('add'), 'second')
  const slow = await script(t, [silence, (_, requests) => json(200, 'first')(requests[0].response), silence], {
    attemptTimeoutMs: 20,
  })
  assert.equal(await slow.session.call('add'), 'first')
})

test('a refusal is typed, and is not retried', async t => {
  const { session, requests } = await script(t, [
    json(409, { code: 'application_error', message: 'none left', app_code: 'sold_out' }),
  ])
  await assert.rejects(session.call('add', 1, { idempotencyKey: 'k' }), {
    name: 'BatonError',
    code: 'application_error',
    appCode: 'sold_out',
    status: 409,
    retryable: false,
    idempotencyKey: 'k',
  })
  await assert.rejects(new Keys(session).delete('..'), TypeError)
  await assert.rejects(session.call('add', NaN), TypeError)
  assert.equal(requests.length, 1)
})

test('a deadline or a signal ends a request', async t => {
  const { session } = await script(t, [silence])
  await assert.rejects(session.call('add', 1, { timeoutMs: 20 }), { code: 'deadline_exceeded', retryable: true })
  await assert.rejects(session.call('add', 1, { signal: AbortSignal.timeout(20) }), { name: 'TimeoutError' })
})

test('create repeats its secret', async t => {
  const { client, requests } = await script(t, [reset, json(200, { ticket: 'T' })])
  assert.equal((await client.create({ id: 's' })).ticket, 'T')
  assert.equal(atob(JSON.parse(requests[0].body).secret).length, 32)
  assert.equal(requests[1].body, requests[0].body)
})

test('the retries of a create with a type have one random key, from which the node derives the id', async t => {
  const { client, requests } = await script(t, [reset, json(201, { id: 'cart:~1', ticket: 'T' })])
  const session = await client.create('cart')
  assert.deepEqual([session.id, session.ticket, requests[0].url], ['cart:~1', 'T', '/v1/sessions?type=cart'])
  assert.match(requests[0].headers['idempotency-key'], /^[0-9a-f]{32}$/)
  assert.equal(requests[1].headers['idempotency-key'], requests[0].headers['idempotency-key'])
  await assert.rejects(client.create('cart', { ttlSeconds: 60 }), /has no option ttlSeconds/)
})

test('the retries of an open or a close have its key', async t => {
  const { client, session, requests } = await script(t, [reset, json(201, { ticket: 'T' }), reset, json(204)])
  await client.create({ id: 's' })
  await session.destroy()
  const [open, , close] = requests.map(r => r.headers['idempotency-key'])
  assert.ok(open && close && open !== close)
  assert.deepEqual(
    requests.map(r => r.headers['idempotency-key']),
    [open, open, close, close],
  )
})

test('pushes resume after the last whole event, and report gaps', async t => {
  const { session, requests } = await script(t, [
    events('retry: 100\nid: 4-a-f\n\nevent: heartbeat\ndata: {}\n\n'),
    reset,
    events('id: 5-a-f\ndata: {"topic":"a","value":" é "}\n\nid: 6\ndata: {"top'),
    events('event: gap\nid: 8-a-f\ndata: {"missed":3}\n\nevent: end\ndata: {"code":"session_closed"}\n\n'),
    events('event: end\ndata: {"code":"revoked"}\n\n'),
  ])
  const received = []
  for await (const event of session.pushes()) received.push(event)
  assert.deepEqual(received, [
    { type: 'push', id: '5-a-f', topic: 'a', value: ' é ' },
    { type: 'gap', id: '8-a-f', missed: 3 },
  ])
  assert.deepEqual(
    requests.map(r => r.url.split('?')[1]),
    [undefined, 'after=4-a-f', 'after=4-a-f', 'after=5-a-f'],
  )
  await assert.rejects(session.pushes().next(), { code: 'revoked' })
})

test('the client is one file without imports', () => {
  assert.doesNotMatch(readFileSync(new URL('../dist/client.js', import.meta.url), 'utf8'), /^import |\brequire\(/m)
})

test('a missing value never gives more rights', async t => {
  const { requests, nodes, session } = await script(t, [
    response => response.writeHead(401).end('{"code":"not_authorised"}'),
  ])
  Object.assign(process.env, { BATON_TOKEN: 'of the environment', BATON_NODES: nodes.join() })
  t.after(() => ['BATON_TOKEN', 'BATON_NODES'].forEach(name => delete process.env[name]))
  for (const missing of [undefined, null, '']) {
    await assert.rejects(connect({ nodes, credentials: missing }).session('s').query('q'), { code: 'not_authorised' })
    assert.throws(() => backEnd({ token: missing }), /set token to/)
    assert.throws(() => backEnd({ credentials: missing }), /takes no credentials/)
    assert.throws(() => connect({ nodes, token: missing }), /takes no token/)
    await assert.rejects(backEnd().list('cart', { identity: missing }).next(), /identity is empty/)
    await assert.rejects(backEnd().create('cart', { identity: missing }), /identity is empty/)
    await assert.rejects(session.openToken({ identity: 'ada', permission: missing }), /permission is empty/)
  }
  assert.throws(() => connect(), /set nodes/)
  await assert.rejects(backEnd().session('s').query('q'), BatonError)
  assert.deepEqual(
    requests.map(({ headers }) => headers.authorization),
    [undefined, undefined, undefined, 'Bearer of the environment'],
  )
})

test('a refused call waits as long as the node asks, and keeps its key', async t => {
  const refusal = response =>
    response.writeHead(503, { 'retry-after': '1000' }).end('{"code":"overloaded","retryable":true}')
  const { session, requests } = await script(t, [refusal, json(200, 1)], { timeoutMs: 2_000_000 })
  const delays = [],
    { setTimeout } = globalThis
  t.mock.method(globalThis, 'setTimeout', (callback, ms, ...args) => {
    const isPause = ms >= 500_000 && ms <= 1_000_000
    if (isPause) delays.push(ms)
    return setTimeout(callback, isPause ? 0 : ms, ...args)
  })
  assert.equal(await session.call('add'), 1)
  assert.equal(delays.length, 1)
  assert.equal(requests[1].headers['idempotency-key'], requests[0].headers['idempotency-key'])
})
