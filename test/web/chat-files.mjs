// The page of examples/chat in Chromium sends a photo of 8 MB, gets a generated image of 3 MB, and queues a message, through a reload
// and a kill of the app.
//
//   make test-chat
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { crc32, deflateSync } from 'node:zlib'
import { launch } from './clients.mjs'
import { startDev } from '../../sdk/typescript/test/start-dev.js'

const here = path => new URL(path, import.meta.url).pathname
const width = 1000

/** Returns a PNG of random pixels (RFC 2083), which has about so many bytes. */
function noise(size) {
  const uint32 = n => Buffer.from(new Uint32Array([n]).buffer).reverse()
  const chunk = (type, data) => [uint32(data.length), Buffer.from(type), data, uint32(crc32(data, crc32(type)))]
  const rows = Array.from({ length: Math.ceil(size / 3 / width) }, () =>
    Buffer.concat([Buffer.of(0), randomBytes(3 * width)]),
  )
  const header = Buffer.concat([uint32(width), uint32(rows.length), Buffer.of(8, 2, 0, 0, 0)])
  return Buffer.concat([
    Buffer.from('\x89PNG\r\n\x1a\n', 'latin1'),
    ...chunk('IHDR', header),
    ...chunk('IDAT', deflateSync(Buffer.concat(rows), { level: 0 })),
    ...chunk('IEND', Buffer.of()),
  ])
}

const photo = noise(8e6).toString('base64')
const drawing = noise(3e6).toString('base64')
/** The step of each request to the model, and the files that it had. */
const requests = []
let release
const held = new Promise(resolve => {
  release = resolve
})

const model = createServer(async (request, response) => {
  const prompt = await json(request)
  const step = prompt.filter(message => message.role === 'assistant').length
  const files = prompt
    .flatMap(({ content }) => content)
    .filter(part => part.type === 'file')
    .map(part => [photo, drawing].indexOf(part.data.data))
  const write = (...parts) => parts.forEach(part => response.write(`${JSON.stringify(part)}\n`))
  const say = delta => write({ type: 'text-delta', id: 't', delta })
  requests.push(`step ${step} with files ${files}`)
  write({ type: 'text-start', id: 't' })
  say(['Here it is.', 'Half', 'Welcome.'][step])
  if (step === 1) await held.then(() => say(' and whole.'))
  write({ type: 'text-end', id: 't' })
  if (step === 0)
    write(
      { type: 'file', mediaType: 'image/png', data: { type: 'data', data: drawing } },
      { type: 'tool-call', toolCallId: 'c', toolName: 'look', input: '{}' },
    )
  write({
    type: 'finish',
    finishReason: { unified: step === 0 ? 'tool-calls' : 'stop' },
    usage: { inputTokens: {}, outputTokens: {} },
  })
  response.end()
})
await once(model.listen(0, '127.0.0.1'), 'listening')

const dev = await startDev(['--port', '0', '--', process.execPath, here('chat-files-app.mjs')], {
  cwd: here('../../examples/chat'),
  env: { MODEL_URL: `http://127.0.0.1:${model.address().port}` },
})
const { cluster, log } = dev
const folder = mkdtempSync(`${tmpdir()}/baton-chat-`)

/** Waits until a tab has a status, these texts, and both images. Queued messages are in parentheses. */
async function shows(tab, ...want) {
  const read = () =>
    tab.evaluate(() => [
      document.querySelector('main')?.dataset.status,
      ...[...document.querySelectorAll('article p, .queued')].map(p =>
        p.className ? `(${p.textContent})` : p.textContent,
      ),
      ...[...document.images].map(image => image.naturalWidth),
    ])
  const all = [...want, width, width]
  for (const deadline = Date.now() + 120_000; String(await read()) !== String(all) && Date.now() < deadline;)
    await sleep(100)
  assert.deepEqual(await read(), all)
}

async function send(tab, text) {
  await tab.type('input[name=text]', text)
  await tab.click('button[name=send]')
}

async function test(browser) {
  const tab = await browser.newPage()
  tab.on('pageerror', error => log.push(`page: ${error}`))
  await tab.goto(cluster.urls[0])
  writeFileSync(`${folder}/photo.png`, Buffer.from(photo, 'base64'))
  await (await tab.waitForSelector('input[type=file]')).uploadFile(`${folder}/photo.png`)
  await send(tab, 'Paint it')
  await shows(tab, 'streaming', 'Paint it', 'Here it is.', 'Half')
  await send(tab, 'Thanks')
  const other = await (await browser.createBrowserContext()).newPage()
  await other.goto(cluster.urls[1])
  await shows(other, 'streaming', 'Paint it', 'Here it is.', 'Half', '(Thanks)')
  await tab.reload()
  await shows(tab, 'streaming', 'Paint it', 'Here it is.', 'Half', '(Thanks)')
  assert.ok((await fetch(new URL('app/kill', cluster.page), { method: 'POST' })).ok)
  for (const deadline = Date.now() + 120_000; requests.length < 3; await sleep(100))
    assert.ok(Date.now() < deadline, 'the step is not asked for again')
  release()
  for (const page of [tab, other]) {
    await shows(page, 'ready', 'Paint it', 'Here it is.', 'Half and whole.', 'Thanks', 'Welcome.')
    const sources = await page.$$eval('img', images => images.map(image => image.src))
    assert.ok(
      String(sources) === String([photo, drawing].map(base64 => `data:image/png;base64,${base64}`)),
      'an image has changed',
    )
  }
  assert.deepEqual(requests, [
    'step 0 with files 0',
    'step 1 with files 0,1',
    'step 1 with files 0,1',
    'step 2 with files 0,1',
  ])
  assert.deepEqual(
    log.filter(line => line.startsWith('page: ')),
    [],
  )
  console.log(
    `two tabs have both images and the queued message; the model was asked for ${requests.map(text => text.slice(0, 6)).join(', ')}`,
  )
}

let browser
try {
  browser = await launch('chromium')
  await test(browser)
  console.log('PASS')
} catch (error) {
  console.error(log.slice(-30).join('\n'), '\n', requests, error)
  process.exitCode = 1
} finally {
  await browser?.close()
  model.close().closeAllConnections()
  await dev.stop()
  rmSync(folder, { recursive: true })
}
