// Runs the TSX of docs/guides/browsers.md, as it is printed, in Chromium under baton dev. BATON_BIN replaces bin/baton.
//
//   make test-react
import assert from 'node:assert/strict'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { buildSync } from 'esbuild'
import { backEnd as connectBackEnd } from '../../../sdk/typescript/dist/backend.js'
import { launch } from '../clients.mjs'
import { startDev } from '../../../sdk/typescript/test/start-dev.js'

const here = path => new URL(path, import.meta.url).pathname
const sdk = here('../../../sdk/typescript'),
  dir = mkdtempSync(join(tmpdir(), 'baton-react-'))

function writeProject() {
  const guide = readFileSync(here('../../../docs/guides/browsers.md'), 'utf8')
  const blocks = [...guide.matchAll(/^```tsx\n(.*?)^```/gms)].map(match => match[1])
  mkdirSync(join(dir, 'node_modules'))
  symlinkSync(sdk, join(dir, 'node_modules/baton-sdk'))
  cpSync(here('app.js'), join(dir, 'app.mjs'))
  buildSync({
    stdin: { contents: [...blocks, readFileSync(here('site.jsx'), 'utf8')].join('\n'), loader: 'tsx', resolveDir: dir },
    alias: { react: here('node_modules/react'), 'react-dom': here('node_modules/react-dom') }, // the SDK's folder has another React
    jsx: 'automatic',
    bundle: true,
    format: 'esm',
    outfile: join(dir, 'public/page.js'),
  })
  writeFileSync(
    join(dir, 'public/index.html'),
    '<!doctype html><link rel="icon" href="data:,"><div id="site"></div><script type="module" src="page.js"></script>',
  )
}

async function until(read, isDone) {
  for (const deadline = Date.now() + 60_000; ; await sleep(50)) {
    const got = await read()
    if (isDone(got)) return
    assert.ok(Date.now() < deadline, `timed out at ${JSON.stringify(got)}: ${isDone}`)
  }
}

const errors = []

class Tab {
  alerts = []

  static async open(browser, url, user) {
    const tab = new Tab()
    tab.page = await (await browser.createBrowserContext()).newPage()
    tab.page.on('pageerror', error => errors.push(`${user}: ${error.message}`))
    tab.page.on('console', message => message.type() === 'error' && errors.push(`${user}: ${message.text()}`))
    tab.page.on('dialog', dialog => {
      tab.alerts.push(dialog.message())
      void dialog.dismiss()
    })
    await tab.page.goto(`${url}/?user=${user}`)
    return tab
  }

  show(...args) {
    return this.page.evaluate((...args) => show(...args), ...args)
  }
  text() {
    return this.page.evaluate(() => document.body.innerText)
  }
  sees(...parts) {
    return until(
      () => this.text(),
      text => ['Menu', ...parts].every(part => text.includes(part)),
    )
  }
  lacks(part) {
    return until(
      () => this.text(),
      text => text.includes('Menu') && !text.includes(part),
    )
  }
  click(label) {
    return this.page.locator(`button::-p-text(${label})`).click()
  }

  async logIn(user) {
    await this.page.evaluate(user => {
      window.nextUser = user
    }, user)
    await this.click('Log in')
  }
}

async function test(browser, urls) {
  const backEnd = connectBackEnd({ nodes: urls, token: 'dev', timeoutMs: 60_000 })
  const hasMembers = (id, ...want) =>
    until(
      () => backEnd.session(id).query('here'),
      got => got.sort().join() === want.join(),
    )
  const [ada, bob, viewer] = await Promise.all(['ada', 'bob', 'viewer'].map(user => Tab.open(browser, urls[0], user)))

  console.log('mounting')
  for (const tab of [ada, bob]) await tab.show('lounge', 'room:1')
  await ada.sees('secret of ada', 'bob is here', 'You are in')
  assert.equal(await ada.page.evaluate(() => tokensAsked), 1)
  await bob.sees('ada is here', 'Greet')
  await bob.click('Greet')
  await ada.sees('bob: Hello')

  console.log('a viewer')
  await viewer.show('lounge', 'room:1')
  await viewer.sees('bob: Hello', 'ada is here', 'bob is here', 'You cannot join')
  await viewer.click('Greet')
  await until(
    () => viewer.alerts,
    alerts => alerts.length === 1,
  )
  await backEnd.session('room:1').call('say', 'news')
  await viewer.sees('news')
  await hasMembers('room:1', 'ada', 'bob')
  await viewer.show('home')
  await viewer.sees('Home')

  console.log('unmounting')
  await ada.show('home')
  await bob.lacks('ada is here')
  await hasMembers('room:1', 'bob')
  for (let visit = 0; visit < 70; visit++) {
    // more than a room has places
    await ada.show('lounge', 'room:1')
    await ada.sees('You are in')
    await ada.show('home')
    await ada.sees('Home')
  }
  await hasMembers('room:1', 'bob')

  console.log('a closed room')
  await backEnd.session('room:1').destroy()
  await bob.sees('You cannot join', 'bob: Hello')
  await bob.page.waitForSelector('[role=alert]')
  await bob.show('home')
  await bob.sees('Home')
  await assert.rejects(backEnd.session('room:1').query('here'), error =>
    /^(session_closed|unknown_session)$/.test(error.code),
  )

  console.log('a logout while the room is shown')
  await bob.show('lounge', 'room:2')
  await bob.sees('secret of bob', 'You are in')
  await bob.page.evaluate(() => logOut())
  await bob.sees('logged out')
  await bob.lacks('secret of bob')
  await hasMembers('room:2')
  await bob.show('home')
  await bob.sees('Home')

  console.log('another user')
  await ada.show('account')
  await ada.logIn('eve')
  await ada.sees('secret of eve')
  await ada.click('Greet')
  await hasMembers('room:lobby', 'eve')
  await ada.click('Log out')
  await ada.lacks('secret of eve')
  await hasMembers('room:lobby')
  await ada.logIn('max')
  await ada.sees('secret of max', 'eve: Hello')
  await ada.lacks('secret of eve')
  assert.deepEqual(errors, [])
}

writeProject()
const { cluster, log, stop } = await startDev(['--', process.execPath, 'app.mjs'], { cwd: dir })
let browser
try {
  browser = await launch('chromium')
  await test(browser, cluster.urls)
  console.log('PASS')
} catch (error) {
  console.error(log.slice(-30).join('\n'), '\n', errors, error)
  process.exitCode = 1
}
await browser?.close()
await stop()
rmSync(dir, { recursive: true })
process.exit()
