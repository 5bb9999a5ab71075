// Takes the screenshots of the dashboard in docs/images, after two minutes of load with a deploy and a crash:
//
//   make build && test/web/setup.sh chromium pngquant && node test/web/screenshots.mjs
import { execFileSync } from 'node:child_process'
import { launch } from './clients.mjs'
import { Shop } from './shop.mjs'
import { sleep } from './watch.mjs'

const shop = await Shop.start(),
  { cluster } = shop
const anyCart = () => `cart:${1000 + Math.floor(Math.random() * 400)}`

/** Starts fn perSecond times a second on average, and ignores its errors. */
async function repeat(perSecond, fn) {
  for (; ; await sleep((2000 * Math.random()) / perSecond)) fn().catch(() => {})
}

for (const user of ['ada', 'grace', 'edsger']) {
  const client = await shop.attach(`cart:${user}`, user)
  await client.call('checkout', 'order-1843')
  repeat(user === 'grace' ? 25 : 4, () => client.call('add', 'tea'))
}
repeat(40, () => shop.call(anyCart(), 'add', 'tea'))
repeat(5, () => shop.call(anyCart(), 'redeem', Math.random() < 0.9 ? 'valid' : 'expired'))
await sleep(35_000)
await cluster.restart('n2', 'SIGTERM')
repeat(6, () => shop.call(anyCart(), 'quote'))
await sleep(35_000)
await shop.call('cart:1207', 'export')
await shop.crashLeaderWith('cart:ada')
await sleep(35_000)

const browser = await launch('chromium'),
  page = await browser.newPage()
await page.goto(shop.dashboardURL('n1'))
await page.waitForSelector('#token', { visible: true })
await page.type('#token', shop.dashboardToken + '\n')
await page.select('#window', '5m')

for (const [name, hash, scheme] of [
  ['dashboard', '#overview', 'light'],
  ['dashboard-session', '#session?id=cart:ada', 'dark'],
]) {
  const path = new URL(`../../docs/images/${name}.png`, import.meta.url).pathname
  await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value: scheme }])
  await page.setViewport({ width: 1200, height: 400, deviceScaleFactor: 1.5 })
  await page.evaluate(hash => {
    location.hash = hash
  }, hash)
  await sleep(3000) // a rate needs two polls
  await page.screenshot({ path, fullPage: true })
  execFileSync('pngquant', ['--force', '--strip', '--nofs', '--output', path, '128', path])
}
await browser.close()
await cluster.stop()
process.exit(0)
