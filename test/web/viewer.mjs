// A person who looks at the dashboard in a browser.
import assert from 'node:assert/strict'
import { say } from './watch.mjs'

/** Opens a page. requested collects its URLs, and faults its errors. */
export async function openViewer(browser) {
  const page = await browser.newPage()
  await page.setViewport({ width: 1280, height: 900 })
  const requested = [],
    faults = []
  page.on('request', r => requested.push(r.url()))
  page.on('pageerror', e => faults.push(e.message))
  page.on(
    'console',
    m => m.type() === 'error' && !m.text().startsWith('Failed to load resource') && faults.push(m.text()),
  )

  const textOf = selector => page.$eval(selector, e => e.innerText)
  const textsOf = selector => page.$$eval(selector, list => list.map(e => e.textContent))

  /** Waits until a visible element has a text that matches pattern, and returns the match. */
  async function see(selector, pattern) {
    const found = await page
      .waitForFunction(
        (query, source) => {
          const element = document.querySelector(query)
          return element?.checkVisibility() && new RegExp(source).exec(element.innerText)
        },
        { polling: 50 },
        selector,
        pattern.source,
      )
      .catch(async () => assert.fail(`${selector} does not match ${pattern}:\n${await textOf('body')}`))
    return found.jsonValue()
  }

  const open = hash =>
    page.evaluate(to => {
      location.hash = to
    }, hash)

  async function signIn(token) {
    await page.waitForSelector('#token', { visible: true })
    await page.type('#token', token + '\n')
  }

  /** Types a text into the search field, and waits until the page has sent it. */
  async function search(prefix) {
    await page.click('#prefix', { count: 3 })
    await page.keyboard.sendCharacter(prefix)
    await page.waitForFunction(
      typed => new URLSearchParams(location.hash.split('?')[1]).get('prefix') === typed,
      { polling: 50 },
      prefix,
    )
  }

  /** Runs tests in their order until one fails, and ends the browser, the cluster and this process. */
  async function run(tests, cluster) {
    let failed = false
    for (const [name, test] of Object.entries(tests)) {
      try {
        await test()
        say(name)
      } catch (e) {
        failed = true
        console.error(`FAIL: ${name}\n`, e, faults)
        break
      }
    }
    say(failed ? 'FAIL' : 'PASS')
    await browser.close()
    await cluster.stop(failed)
    process.exit(failed ? 1 : 0)
  }

  return { page, requested, faults, textOf, textsOf, see, open, signIn, search, run }
}
