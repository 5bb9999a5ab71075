// Providers in Node.js against real nodes: the log bytes of a key press, a document at its limit, a crowd, permissions, and a restore.
//
//   make test-yjs
import assert from 'node:assert/strict'
import { backEnd } from 'baton-sdk/backend'
import { connect, narrow } from 'baton-sdk/client'
import { BatonProvider } from 'baton-sdk/yjs/provider'
import * as Y from 'yjs'
import '../baton.mjs' // for its WebSocket
import { run, until } from './dev.mjs'

const MiB = 1 << 20

async function open(dev, id, user, options) {
  const doc = new Y.Doc(),
    provider = new BatonProvider(connect({ nodes: dev.cluster.urls, credentials: user }), id, doc, {
      open: true,
      ...options,
    }),
    errors = []
  provider.on('error', error => errors.push(error.appCode ?? error.code) && dev.log.push(`${user}: ${error.stack}`))
  await until(`${user} has synced`, () => provider.synced)
  return Object.assign(provider, { text: doc.getText('code'), errors })
}

async function save(provider, change) {
  change(provider.text)
  await provider.whenSaved()
}

function untilCompacted(provider) {
  return until('the document is compacted', async () => {
    const { blobs, isCompacting, garbage } = await provider.session.query('storage')
    return blobs.length === 1 && !isCompacting && garbage === 0
  })
}

async function measure(dev) {
  const ada = await open(dev, 'doc:measured', 'ada'),
    presses = 3000,
    size = 5_000_000
  await save(ada, text => text.insert(0, 'x'.repeat(size)))

  // Each press has a commit of its own. The cursor jumps after 50, and every tenth press deletes.
  let before = await dev.logBytes()
  for (let i = 0, at; i < presses; i++) {
    if (i % 50 === 0) at = i * 1500 + 1
    await save(ada, text => (i % 10 === 9 ? text.delete(--at, 1) : text.insert(at++, 'k')))
  }
  const press = ((await dev.logBytes()) - before) / presses,
    {
      blobs: [, ...folds],
    } = await ada.session.query('storage')
  assert.equal(folds.length, presses / 1000)

  // A paste brings on the compaction, which key presses do after 128 folds, or folds of half the document's size.
  before = await dev.logBytes()
  await save(ada, text => text.insert(0, 'y'.repeat(size / 2)))
  await untilCompacted(ada)
  const compaction = (((await dev.logBytes()) - before - size / 2) * size) / (1.5 * size)
  const pressesBetween = 1000 * Math.min(128, size / 2 / Math.max(...folds)),
    listOfBlobs = (128 * 40) / 2 / 1000
  const total = press + compaction / pressesBetween + listOfBlobs
  console.log(
    `a key press in a document of 5 MB writes ${total.toFixed()} bytes of log: ${press.toFixed()} with its folds, and a share of ` +
      `the ${compaction.toFixed()} of a compaction after ${pressesBetween.toFixed()} presses`,
  )
  assert.ok(total < 500)
  ada.destroy()
}

// The replacement fits the document, but not the storage beside the old text.
async function fill(dev) {
  const ada = await open(dev, 'doc:full', 'ada'),
    size = 10 * MiB - 1000
  await save(ada, text => text.insert(0, 'a'.repeat(size)))
  await save(ada, text => text.applyDelta([{ delete: size }, { insert: 'b'.repeat(size) }]))
  await save(ada, text => text.applyDelta([{ delete: 2 * MiB }, { insert: 'c'.repeat(2 * MiB) }]))
  assert.deepEqual(ada.errors, [])
  await dev.killApp()
  await save(ada, text => text.insert(0, 'd'))
  assert.equal(await ada.session.query('length'), ada.text.length)

  ada.errors.length = 0
  ada.text.insert(0, 'e'.repeat(MiB))
  await until('the paste is refused', () => ada.errors.includes('document_full'))
  await save(ada, text => text.delete(0, MiB))
  const bob = await open(dev, 'doc:full', 'bob')
  assert.ok(bob.text.toString() === ada.text.toString())
  console.log('a document of 10 MiB is replaced in one edit, loads after a crash, refuses a paste, and goes on')
  for (const provider of [ada, bob]) provider.destroy()
}

async function crowd(dev) {
  const { ticket } = await backEnd({ nodes: dev.cluster.urls, token: 'dev' }).create({ id: 'doc:crowd', shared: true }),
    writers = []
  const viewer = await open(dev, { ticket: await narrow(ticket, 'listen') })
  while (writers.length < 66) writers.push(await open(dev, { ticket }))
  await Promise.all(writers.map(writer => save(writer, text => text.insert(0, 'w'))))
  await until('all have all edits', () => [viewer, ...writers].every(({ text }) => text.length === 66))
  await until('the viewer sees the members', () => viewer.awareness.getStates().size === 1 + 64)
  assert.deepEqual([viewer.readOnly, writers.flatMap(writer => writer.errors)], [true, []])
  console.log('66 pages with a ticket have written, 64 of them as members')
  for (const provider of [viewer, ...writers]) provider.destroy()
}

async function permit(dev) {
  const ada = await open(dev, 'doc:permitted', 'ada'),
    viewer = await open(dev, 'doc:permitted', 'viewer'),
    events = []
  viewer.on('readOnly', readOnly => events.push(readOnly))
  for (const round of [1, 2]) {
    await ada.session.call('setViewers', [])
    await until('the viewer is promoted', () => !viewer.readOnly && ada.awareness.getStates().size === 2)
    await save(viewer, text => text.insert(0, 'v'))
    await ada.session.call('setViewers', ['viewer'])
    await until('the viewer is demoted', () => events.length === 2 * round)
  }
  await assert.rejects(
    save(viewer, text => text.insert(0, 'x')),
    { code: 'permission_denied' },
  )
  assert.deepEqual([events, await ada.session.query('length'), viewer.errors], [[false, true, false, true], 2, []])
  console.log('a viewer was promoted and demoted twice without a reload')
  for (const provider of [ada, viewer]) provider.destroy()
}

async function erase(dev) {
  const ada = await open(dev, 'marked:erased', 'ada', { schemaVersion: 2 })
  await save(ada, text => text.insert(0, 'secret'))
  const { lastPush } = await ada.session.snapshot('length')
  await save(ada, text => text.delete(0, 6))
  await dev.killApp()
  for await (const { topic } of ada.session.pushes({ after: lastPush })) if (topic === 'changed') break
  await untilCompacted(ada)
  const { pieces, tail } = await ada.session.query('yjs.read')
  assert.deepEqual(
    [pieces.map(({ blob, data }) => blob !== 'whole' && !atob(data).includes('secret')), tail],
    [[true], []],
  )
  console.log('after a crash, onChange has run and deleted text has left the storage')
  ada.destroy()
}

async function restore(dev) {
  const [ada, bob, eve] = await Promise.all(['ada', 'bob', 'eve'].map(user => open(dev, 'doc:restored', user)))
  await save(ada, text => text.insert(0, 'kept, deleted'))
  dev.backUp()
  await save(ada, text => text.delete(4, 9))
  await save(ada, text => text.insert(4, ', lost'))
  ada.destroy()
  await until('all have the edits', () => [bob, eve].every(({ text }) => text.toString() === 'kept, lost'))
  eve.disconnect()
  eve.text.insert(10, ', offline')

  await dev.restore()
  const viewer = await open(dev, 'doc:restored', 'viewer')
  await until('bob brings back what the backup lacks', () => viewer.text.toString() === 'kept, lost')
  eve.connect()
  await until('eve merges', () => [bob, viewer].every(({ text }) => text.toString() === 'kept, lost, offline'))
  console.log('after a restore, pages have brought back the lost edits and merged an offline edit')
}

await run(async dev => {
  for (const test of [measure, fill, crowd, permit, erase, restore])
    if (test.name.includes(process.argv[2] ?? '')) await test(dev)
})
