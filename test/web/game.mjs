// Four players of examples/game in Chromium, under baton dev, through a deploy, a drain, and kills of the app and the owner.
//
//   make test-game
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { launch } from './clients.mjs'
import { bin as baton, startDev } from '../../sdk/typescript/test/start-dev.js'

const here = path => new URL(path, import.meta.url).pathname
const names = ['ada', 'bob', 'eve', 'max']

// A deploy changes a file, so the game runs from a copy.
const dir = mkdtempSync(join(tmpdir(), 'baton-game-'))
cpSync(here('../../examples/game'), dir, { recursive: true, filter: path => !path.endsWith('node_modules') })
symlinkSync(here('../../examples/game/node_modules'), join(dir, 'node_modules'))
const main = readFileSync(join(dir, 'main.ts'), 'utf8') + "console.error('app', process.pid)\n"
writeFileSync(join(dir, 'main.ts'), main)

const apps = []
const dev = await startDev(['--', process.execPath, 'main.ts'], {
  cwd: dir,
  onLog(line) {
    if (/\bapp \d+$/.test(line)) apps.push(Number(line.split(' ').at(-1)))
  },
})
const { cluster, log } = dev
const operate = (...args) =>
  execFileSync(baton, [...args, '--pki', cluster.pki, '--addr', cluster.nodes.map(n => n.mgmt_addr).join()], {
    stdio: 'pipe',
  })

async function until(what, isDone) {
  for (const deadline = Date.now() + 60_000; !(await isDone()); await sleep(50))
    assert.ok(Date.now() < deadline, `timed out: ${what}`)
}

const isRunning = pid => {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}
const see = page => page.evaluate(() => player)
const total = scores => Object.values(scores).reduce((sum, score) => sum + score, 0)
const owner = async page => /on (\w+)/.exec(await page.$eval('#status', status => status.textContent))?.[1]

/** Waits until all pages get frames, and somebody has scored again. */
async function playOn(pages) {
  for (const page of pages) {
    const before = await see(page)
    await until('the game goes on', async () => (await see(page)).frames > before.frames + 5)
  }
  const before = total((await see(pages[0])).scores.at(-1))
  await until('somebody scores', async () => total((await see(pages[0])).scores.at(-1)) > before)
}

/** Lets eve and max walk to new places, and checks that no page draws them anywhere else during an event. */
async function keepsPositions(pages, y, event) {
  const walkers = { eve: { x: 40, y }, max: { x: 560, y } }
  for (const [name, goal] of Object.entries(walkers))
    await pages[names.indexOf(name)].evaluate(goal => {
      player.goal = goal
    }, goal)
  const places = page =>
    see(page).then(({ places }) => Object.keys(walkers).flatMap(name => Object.keys(places[name] ?? {})))
  let stand
  await until('eve and max stand still', async () => {
    for (const page of pages)
      await page.evaluate(() => {
        player.places = {}
      })
    await sleep(500)
    stand = await places(pages[0])
    return stand.length === 2 && stand.every(place => Math.abs(place.split(',')[1] - y) < 50)
  })
  for (const page of pages)
    await page.evaluate(() => {
      player.places = {}
    })
  await event()
  await playOn(pages)
  for (const page of pages) assert.deepEqual(await places(page), stand, 'a position was reset')
}

/** Checks a page's whole history against the rules of the game, and returns the number of its coins. */
function checkHistory(name, { scores, hands, receivedHands }) {
  for (const [i, now] of scores.entries())
    for (const other in scores[i - 1])
      assert.ok(now[other] >= scores[i - 1][other], `${name} saw the score of ${other} fall`)
  const cards = hands.map(hand => hand.split(',').map(Number))
  for (let i = 1; i < cards.length; i++)
    assert.deepEqual(cards[i].slice(0, 2), cards[i - 1].slice(1), `${name} missed a hand, or got one twice`)
  assert.equal(
    scores.at(-1)[name],
    total(cards.slice(0, -1).map(([first]) => first)),
    `the score of ${name} is not the sum of the played cards`,
  )
  assert.deepEqual(new Set(receivedHands), new Set(hands), `${name} received another player's hand`)
  return hands.length - 1
}

async function test(browser) {
  const pages = []
  for (const name of names) {
    const page = await (await browser.createBrowserContext()).newPage()
    await page.evaluateOnNewDocument(`{${readFileSync(here('player.js'), 'utf8')}}`)
    await page.goto(`${cluster.urls[0]}/?user=${name}`)
    await page.waitForSelector('#hand button')
    pages.push(page)
  }
  for (const page of pages.slice(0, 2))
    await page.evaluate(() => {
      player.goal = 'coin'
    })
  await playOn(pages)

  await keepsPositions(pages, 40, async () => {
    const old = apps.at(-1)
    writeFileSync(join(dir, 'main.ts'), main + '\n')
    await until('the old app has left', () => apps.at(-1) !== old && !isRunning(old))
  })
  console.log('a deploy of the app has reset no position')
  await keepsPositions(pages, 560, async () => {
    const node = await owner(pages[0])
    operate('drain', node)
    operate('undrain', node)
  })
  console.log('a drain of the owner has reset no position')

  for (const page of pages)
    await page.evaluate(() => {
      player.goal = 'coin'
    })
  const node = await owner(pages[0])
  process.kill(cluster.nodes.find(n => n.name === node).pid, 'SIGKILL')
  await playOn(pages)
  process.kill(apps.at(-1), 'SIGKILL')
  await playOn(pages)
  console.log('the game has gone on after kill -9 of the owner, and of the app')

  for (const page of pages)
    await page.evaluate(() => {
      player.goal = player.bodies[new URLSearchParams(location.search).get('user')]
    })
  let seen
  await until('all pages show the same', async () => {
    const texts = []
    for (const _ of [1, 2]) {
      await sleep(500)
      seen = await Promise.all(pages.map(see))
      texts.push(...seen.map(({ scores }) => JSON.stringify(scores.at(-1))))
    }
    return new Set(texts).size === 1
  })
  const coins = total(seen.map((history, i) => checkHistory(names[i], history)))
  const table = (await pages[0].$eval('#status', status => status.textContent)).split(': ')[0]
  assert.equal(JSON.parse(operate('session', 'get', table, 'baton.app/coin')).number, coins)
  console.log(`each of ${coins} coins has counted once, and no page has received another's hand`)

  const closedAt = performance.now()
  await pages[3].close()
  await until('max leaves', async () => !('max' in (await see(pages[0])).scores.at(-1)))
  console.log(`a closed tab has left after ${((performance.now() - closedAt) / 1000).toFixed(1)} s`)
}

let browser
try {
  await test((browser = await launch('chromium')))
  console.log('PASS')
} catch (error) {
  console.error(log.slice(-30).join('\n'), '\n', error)
  process.exitCode = 1
} finally {
  await browser?.close()
  await dev.stop()
  rmSync(dir, { recursive: true })
}
