// What a page sends for its followed queries, and what it makes of the owner's frames. page-histories.js has real nodes.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { afterEach, beforeEach, test } from 'node:test'
import { connect } from 'baton-sdk/client'
import { accept, ATTACH, net, pass, settled, until } from './fake-nodes.js'

const [FOLLOW, FOLLOW_ACK] = [25, 26]
const { codes } = JSON.parse(readFileSync(new URL('../../../docs/protocol.json', import.meta.url)))
const attached = epoch => ({ 2: { 2: epoch, 4: { 1: 'a' }, 30: '0-2a-7' } })
const reply = (id, json) => ({ 25: { 1: id, 4: json, 5: `hash of ${json}` } })
const failure = (id, code, last) => ({ 25: { 1: id, 2: codes[code], 3: code, 5: `hash of ${code}`, 6: last } })
const next = async loop => (await settled(loop.next())).value

let client, session

beforeEach(() => {
  net.reset()
  client = connect({ nodes: 'http://a:7400', credentials: 'ada' })
  session = client.session('s')
})

afterEach(async () => {
  await settled(client.logOut())
  assert.equal(net.open.length, 0)
})

/** Begins a loop, whose first reply is 1. */
async function begin(options) {
  const loop = session.follow('look', undefined, options)
  const first = loop.next()
  const owner = await accept(ATTACH)
  owner.send(attached(5))
  await owner.receive(FOLLOW)
  owner.send(reply(1, '1'))
  assert.equal((await settled(first)).value, 1)
  await owner.receive(FOLLOW_ACK)
  return { loop, owner }
}

test('a slow loop gets only the latest reply, and never the same twice', async () => {
  const { loop, owner } = await begin()
  owner.send(reply(1, '2'), reply(1, '3'))
  assert.equal(await next(loop), 3)
  owner.send(reply(1, '4'), reply(1, '3'))
  const later = loop.next()
  await pass(100)
  owner.send(reply(1, '5'))
  assert.equal((await settled(later)).value, 5)
})

test('a query is followed once on each channel, with its last hash', async () => {
  const { loop, owner } = await begin()
  owner.send({ 8: {} }, { 9: {} }) // a move is aborted
  await pass(100)
  assert.deepEqual(owner.frames, [])
  owner.end({ 11: { 1: codes.moved } })
  const newOwner = await accept(ATTACH)
  newOwner.send(attached(6))
  assert.equal(String((await newOwner.receive(FOLLOW))[4]), 'hash of 1')
  newOwner.send(reply(1, '2'))
  assert.equal(await next(loop), 2)
})

test('a failed run goes to onError, and a last error ends the loop', async () => {
  const errors = []
  const { loop, owner } = await begin({ onError: error => errors.push(error.code) })
  const recovered = loop.next()
  owner.send(failure(1, 'handler_error'))
  await until(() => errors.length > 0)
  owner.send(reply(1, '1'))
  assert.deepEqual([(await settled(recovered)).value, errors], [1, ['handler_error']])
  owner.send(failure(1, 'app_crashed', true))
  await assert.rejects(next(loop), { code: 'app_crashed' })
})

test('an abort leaves the query and the session, although nobody reads', async () => {
  const stopped = new AbortController()
  const { loop, owner } = await begin({ signal: stopped.signal })
  stopped.abort()
  assert.equal((await owner.receive(FOLLOW_ACK))[2], 1)
  await until(() => net.open.length === 0)
  assert.deepEqual([(await loop.next()).done, session.state.is], [true, 'idle'])
})

test('a logout drops the unread reply', async () => {
  const { loop, owner } = await begin()
  owner.send(reply(1, '2'))
  void client.logOut()
  await assert.rejects(next(loop), { code: 'logged_out' })
})
