// Editors in Chromium type into a document of 5 MB, through a reload, a second tab, a deploy, and kills of the app and the owner.
//
//   make test-yjs
import assert from 'node:assert/strict'
import { launch } from '../clients.mjs'
import { run, until } from './dev.mjs'

const lines = 100_000,
  line = n => `${String(n).padStart(6, '0')} ${'lorem ipsum '.repeat(4)}\n`
const crashes = []
/** The words that a page has reported as saved. */
const saved = new Set()
let words = 0

async function open(dev, context, query) {
  const page = await context.newPage()
  page.on('pageerror', error => crashes.push(error))
  page.on('console', message =>
    message.type() === 'error' && !/WebSocket|Failed to load/.test(message.text())
      ? crashes.push(message.text())
      : dev.log.push(`${query}: ${message.text()}`),
  )
  await page.exposeFunction('reportSaved', word => saved.add(word))
  await page.goto(`${dev.cluster.urls[0]}/?${query}`)
  await untilSynced(page)
  return page
}

const untilSynced = page => until('the page has synced', () => page.evaluate(() => window.provider?.synced))
const textOf = page => page.evaluate(() => view.state.doc.toString())
const storageOf = page => page.evaluate(() => provider.session.query('storage'))

function placeCursor(page, line) {
  return page.evaluate(line => {
    view.dispatch({ selection: { anchor: view.state.doc.line(line).to }, scrollIntoView: true })
    view.focus()
  }, line)
}

/** Types a new word key by key, and returns it. */
async function typeWord(page) {
  const word = `<${++words}>`
  await page.keyboard.type(`${word}x`, { delay: 30 })
  await page.keyboard.press('Backspace')
  await page.evaluate(word => void provider.whenSaved().then(() => reportSaved(word)), word)
  return word
}

/** Lets pages type before, during and after an event. */
async function typeThrough(pages, event) {
  let isOver = false
  const typing = pages.map(async page => {
    while (!isOver) await typeWord(page)
    const last = await typeWord(page)
    await until('the last word is saved', () => saved.has(last))
  })
  const before = saved.size
  await until('words are saved', () => saved.size > before)
  await Promise.all([
    ...typing,
    event().finally(() => {
      isOver = true
    }),
  ])
}

async function testCodeMirror(dev, browser) {
  const openAs = async (user, context) =>
    open(dev, context ?? (await browser.createBrowserContext()), `id=doc:code&user=${user}`)
  const ada = await openAs('ada'),
    bob = await openAs('bob'),
    viewer = await openAs('viewer')
  const pasted = Array.from({ length: lines }, (_, n) => line(n)).join('')
  await placeCursor(ada, 1)
  await typeWord(ada)
  await ada.evaluate(text => {
    const clipboardData = new DataTransfer()
    clipboardData.setData('text/plain', text)
    view.contentDOM.dispatchEvent(new ClipboardEvent('paste', { clipboardData }))
    return provider.whenSaved()
  }, pasted)
  await dev.killApp() // the paste has made a compaction due
  await until('bob has the paste', () => bob.evaluate(lines => view.state.doc.lines > lines, lines))
  console.log(`a paste of ${pasted.length} bytes is saved`)

  await placeCursor(ada, 50_000)
  await placeCursor(bob, 50_002)
  await until('bob sees the cursor of ada', () =>
    bob.evaluate(() => document.querySelector('.cm-ySelectionInfo')?.textContent === 'ada'),
  )
  await typeThrough([ada], async () => {
    await typeWord(bob)
    await bob.reload()
    await untilSynced(bob)
    await placeCursor(bob, 50_003)
  })
  const second = await openAs('ada', ada.browserContext()),
    pages = [ada, bob, second]
  await placeCursor(second, 90_000)
  await typeThrough(pages, () => dev.deploy())
  await typeThrough(pages, () => dev.killApp())
  await typeThrough(pages, async () => dev.killNode(await ada.evaluate(() => provider.session.state.node)))
  console.log(
    'the editors have typed through a reload, a second tab, a deploy, and kill -9 of the app and of the owner',
  )

  // This word is typed while no app runs, and its author leaves as soon as it is reported.
  const restarted = dev.killApp(),
    farewell = await typeWord(second)
  await until('the word is saved', () => saved.has(farewell))
  await second.close()
  await restarted
  await placeCursor(viewer, 1)
  await viewer.keyboard.type('vandal')
  assert.equal(
    await viewer.evaluate(() => provider.session.call('yjs.write', 'AAA=').catch(error => error.code)),
    'permission_denied',
  )

  const third = await openAs('eve'),
    text = await textOf(third)
  assert.deepEqual(
    [...saved].filter(word => text.split(word).length !== 2),
    [],
    'words that were reported as saved are missing or doubled',
  )
  for (const page of [ada, bob, viewer])
    await until('an editor equals the third', async () => (await textOf(page)) === text)
  assert.ok(text.replace(/<\d+>x?/g, '') === pasted, 'the text has more than the paste and the words')
  await until('the document is compacted', async () =>
    JSON.stringify(await storageOf(third)).match(/^\{"blobs":\[\d+\],"isCompacting":false,"garbage":0/),
  )
  await until('the closed tab has left', () =>
    ada.evaluate(
      () =>
        [...provider.awareness.getStates().keys()]
          .map(id => provider.identityOf(id))
          .sort()
          .join() === 'bob,eve,',
    ),
  )
  console.log(`three editors and a viewer are equal, and have all ${saved.size} words that were reported as saved`)
  for (const page of [ada, bob, viewer, third]) await page.close()
}

async function testTiptap(dev, browser) {
  const openAs = async user => open(dev, await browser.createBrowserContext(), `id=doc:rich&rich&user=${user}`)
  const htmlOf = page => page.evaluate(() => editor.getHTML()),
    ada = await openAs('ada'),
    bob = await openAs('bob')
  await ada.click('.tiptap')
  await ada.keyboard.type('# Title\nfrom ada', { delay: 30 })
  await until('bob sees the text and the caret', () =>
    bob.evaluate(
      () =>
        editor.getText().includes('from ada') &&
        document.querySelector('.collaboration-carets__label')?.textContent === 'ada',
    ),
  )

  await bob.evaluate(() => {
    provider.disconnect()
    editor.chain().insertContentAt(1, '<b>Offline</b> ').run()
  })
  await ada.keyboard.type(', online', { delay: 30 })
  await bob.evaluate(() => provider.connect())
  for (const page of [ada, bob]) await page.evaluate(() => provider.whenSaved())
  const viewer = await openAs('viewer'),
    html = await htmlOf(viewer)
  assert.match(html, /^<h1><strong>Offline<\/strong> Title<\/h1><p>from ada, online<\/p>/)
  for (const page of [ada, bob]) await until('an editor equals the viewer', async () => (await htmlOf(page)) === html)
  assert.deepEqual(await viewer.evaluate(() => [editor.isEditable, provider.saved]), [false, true])
  console.log('Tiptap has shown a caret, and merged an offline edit')
}

async function testOldPage(dev, browser) {
  const openAs = async query => open(dev, await browser.createBrowserContext(), `id=marked:1&rich&${query}`)
  const old = await openAs('user=bob&old'),
    fresh = await openAs('user=ada')
  await fresh.evaluate(() => void editor.commands.setContent('<p>Pay 500 by Friday.</p><p>Thanks.</p>'))
  await until('the old page has the text', () => old.evaluate(() => editor.getText().includes('Friday')))
  await fresh.evaluate(() => void editor.chain().setTextSelection({ from: 5, to: 8 }).setBold().run())
  await until('the old page has deleted the text', () => old.evaluate(() => !editor.getText().includes('Friday')))
  assert.equal(await old.evaluate(() => provider.whenSaved().catch(error => error.appCode)), 'schema_outdated')
  assert.deepEqual(await old.evaluate(() => [document.body.className, editor.isEditable, provider.saved]), [
    'outdated',
    false,
    false,
  ])
  assert.match(await fresh.evaluate(() => provider.session.query('xml')), /Pay <bold>500<\/bold> by Friday/)
  console.log('an old page has deleted a paragraph only for itself, and was told to reload')
}

// A browser has six connections for the node, which speaks HTTP/1.1 here.
async function testManyDocuments(dev, browser) {
  const openAs = async user => open(dev, await browser.createBrowserContext(), `id=doc:first&user=${user}`)
  const ada = await openAs('ada'),
    bob = await openAs('bob')
  await ada.evaluate(() => {
    window.all = Array.from({ length: 300 }, (_, i) => openAnother(`doc:many-${i}`))
    for (const { doc } of all) doc.getText('code').insert(0, 'a')
  })
  await until('all are saved', () => ada.evaluate(() => all.every(provider => provider.synced && provider.saved)))
  await bob.evaluate(() => {
    for (const i of [0, 299]) openAnother(`doc:many-${i}`).doc.getText('code').insert(0, 'b')
  })
  await until('the first and the last follow', () =>
    ada.evaluate(() => [0, 299].every(i => all[i].doc.getText('code').length === 2)),
  )
  await ada.evaluate(() => all.splice(0, 290).forEach(provider => provider.destroy()))
  await until('the last has got a place', () => ada.evaluate(() => all.at(-1).awareness.getStates().size === 2))
  console.log('a page has saved and followed 300 documents')
}

await run(async dev => {
  const browser = await launch('chromium')
  try {
    await testCodeMirror(dev, browser)
    await testTiptap(dev, browser)
    await testOldPage(dev, browser)
    await testManyDocuments(dev, browser)
    assert.deepEqual(crashes, [])
  } finally {
    await browser.close()
  }
})
