// A document and a chat are put back to a moment before a bad edit, while the clients of their pages are connected.
//
//   make test-backup
import assert from 'node:assert/strict'
import { BatonChat } from 'baton-sdk/ai/react'
import { connect } from 'baton-sdk/client'
import { BatonProvider } from 'baton-sdk/yjs/provider'
import * as Y from 'yjs'
import '../baton.mjs' // for its WebSocket
import { run, until } from './dev.mjs'

const clientOf = (dev, user) => connect({ nodes: dev.cluster.urls, credentials: user })

/** Returns the present millisecond, once it has passed. */
async function markMoment() {
  const now = Date.now()
  await until('the next millisecond', () => Date.now() > now)
  return new Date(now).toISOString()
}

async function openDocument(dev, user) {
  const doc = new Y.Doc(),
    provider = new BatonProvider(clientOf(dev, user), 'doc:plan', doc, { open: true }),
    errors = []
  provider.on('error', error => errors.push(error.code))
  await until(`${user} has synced`, () => provider.synced)
  return Object.assign(provider, { text: doc.getText('code'), errors })
}

async function undoInDocument(dev) {
  const pages = await Promise.all(['ada', 'bob'].map(user => openDocument(dev, user))),
    [ada, bob] = pages
  ada.text.insert(0, 'good')
  await ada.whenSaved()
  const before = await markMoment()
  ada.text.insert(4, ' bad')
  await until('bob has the bad edit', () => bob.text.toString() === 'good bad')

  await dev.operateAsync('session', 'restore', 'doc:plan', '--overwrite', '--at', before)
  await until('both pages are told', () =>
    pages.every(page => page.errors.includes('session_closed') && page.status === 'disconnected'),
  )
  bob.text.insert(0, 'typed afterwards ')
  const eve = await openDocument(dev, 'eve')
  eve.text.insert(4, '!')
  await eve.whenSaved()
  assert.equal((await openDocument(dev, 'kim')).text.toString(), 'good!')
  assert.deepEqual(
    pages.map(page => page.status),
    ['disconnected', 'disconnected'],
  )
  console.log('the document is back, and its open pages were told and stay disconnected')
}

const textsOf = chat =>
  chat.messages
    .map(message =>
      message.parts
        .filter(part => part.type === 'text')
        .map(part => part.text)
        .join(''),
    )
    .join()

function openChat(dev) {
  const chat = new BatonChat(clientOf(dev, 'ada'), 'chat:ada:plan')
  chat.follow()
  return chat
}

async function undoInChat(dev) {
  const pages = [openChat(dev), openChat(dev)]
  const allShow = want =>
    until(`all pages show ${want}`, () => pages.every(page => textsOf(page) === want && page.status === 'ready'))
  await pages[0].sendMessage({ text: 'good' })
  await allShow('good,noted')
  const before = await markMoment()
  await pages[0].sendMessage({ text: 'bad' })
  await allShow('good,noted,bad,noted')

  await dev.operateAsync('session', 'restore', 'chat:ada:plan', '--overwrite', '--at', before)
  await allShow('good,noted')
  await pages[0].sendMessage({ text: 'next' })
  pages.push(openChat(dev))
  await allShow('good,noted,next,noted')
  console.log('the chat is back, and its open pages show that')
}

await run(async dev => {
  await dev.backUpContinuously()
  await undoInDocument(dev)
  await undoInChat(dev)
}, 'undo-app.js')
