// Random conversations run on the AI SDK alone, and on real nodes with crashes, cut responses and reloads. Their messages must be equal.
// BATON_SEED repeats one. BATON_SEARCH=N runs longer ones from the seed N on. BATON_FAULT=REGEXP takes the matching fixes
// out of the SDK. BATON_BIN replaces bin/baton.
import assert from 'node:assert/strict'
import { setMaxListeners } from 'node:events'
import { after, before, test } from 'node:test'
import { comparable } from './ai/differences.js'
import { faults, loadSDK, sourceWith } from './ai/faults.js'
import { drawActions } from './ai/script.js'
import { BatonSide, PlainSide } from './ai/sides.js'
import { World } from './histories/world.js'

const { BATON_SEED, BATON_SEARCH, BATON_FAULT } = process.env
const seedsFrom = (first, count) => Array.from({ length: count }, (_, i) => first + i)
const world = new World()
let types = 0

setMaxListeners(200) // a tab loads its messages at once
globalThis.AI_SDK_LOG_WARNINGS = false

before(() => world.start('--set', 'user-rate=1GiB'))
after(() => world.stop())

async function compare(sdk, actions, baton) {
  const plain = new PlainSide(actions)
  await baton.start()
  for (const action of actions) {
    const [asked, askedPlain, repeats] = [baton.player.modelRequests, plain.player.modelRequests, baton.repeats]
    await Promise.all([plain.take(action), baton.take(action)])
    assert.deepEqual(comparable(baton.chat.messages), comparable(plain.chat.messages), 'the messages differ')
    const extra = baton.player.modelRequests - asked - (plain.player.modelRequests - askedPlain)
    assert.ok(extra <= baton.repeats - repeats, `the model was asked ${extra} times more than without Baton`)
  }
  checkEffects(baton.player, plain.player.effects)
  baton.reload()
  await baton.rest()
  assert.deepEqual(comparable(baton.chat.messages), comparable(plain.chat.messages), 'after a reload')
  assert.deepEqual(comparable(await sdk.exportChat(baton.session)), comparable(plain.chat.messages), 'in an export')
  await checkRemoval(baton)
}

function checkEffects({ effects, actions }, plainEffects) {
  assert.deepEqual([...effects.keys()].sort(), [...plainEffects.keys()].sort())
  assert.deepEqual(
    [...effects].filter(([, keys]) => keys.size !== 1),
    [],
    'an effect has happened under several keys',
  )
  // A key passes to a later call only within its turn.
  const holders = new Map()
  for (const [name, [key]] of effects) {
    const former = holders.get(key)
    holders.set(key, name)
    if (!former) continue
    const [[, formerItem], [to, item]] = [former, name].map(effect => effect.split('/').map(Number))
    const isSameTurn = ['regenerate', 'continue'].includes(actions[to].type)
    assert.ok(item === formerItem && isSameTurn, `the effects ${former} and ${name} have one key`)
  }
}

/** Only the present messages can be read, and without them the session has nothing but the files that a crash has left for an hour. */
async function checkRemoval(baton) {
  const { session, chat } = baton
  const entries = await session.query('entries', { limit: 100 })
  for (let number = 1; number <= 2 * baton.player.actions.length; number++) {
    const { items } = await session.query('content', { number, from: 0 })
    assert.equal(
      items.length > 0,
      entries.some(entry => entry.number === number),
      `message ${number}`,
    )
    assert.doesNotMatch(JSON.stringify(items), /transient secret/)
  }
  await chat.removeMessages(entries.map(entry => entry.id))
  const looseMax = baton.faults.length * 2
  await baton.until('the content is deleted', async () => {
    const [content, queued, files, pieces, loose] = await session.query('sizes')
    return content + queued === 0 && files === loose && loose <= looseMax && pieces <= 4 * loose
  })
}

/** Runs conversations at the same time, and returns the reports of those that fail, and the number of faults. With `endsEarly`, one failure ends all. */
async function runAll(sdk, seeds, { length, patienceMs, endsEarly }) {
  let faultCount = 0
  let endAll
  const ended = new Promise(resolve => {
    endAll = () => resolve([])
  })
  const reports = await Promise.all(
    seeds.map(async seed => {
      const actions = drawActions(seed, length)
      const baton = new BatonSide(actions, { sdk, world, seed, name: `chat${++types}`, patienceMs })
      const describe = () =>
        `${actions
          .slice(0, baton.player.action + 1)
          .map(action => action.type)
          .join(' ')}; ${baton.faults.join(', ')}; ${baton.chat?.status} ${baton.chat?.error?.message ?? ''}`
      const compared = compare(sdk, actions, baton).then(
        () => [],
        error => `BATON_SEED=${seed}: ${error.message}\nafter ${describe()}`,
      )
      const report = await Promise.race([compared, ended])
      if (endsEarly && report.length > 0 && !report.includes('timed out')) endAll()
      await baton.stop()
      faultCount += baton.faults.length
      return report
    }),
  )
  return { reports: reports.flat(), faultCount }
}

test('a chat has the messages that it has without Baton', { skip: Boolean(BATON_FAULT) }, async t => {
  const seeds = BATON_SEED ? [Number(BATON_SEED)] : seedsFrom(Number(BATON_SEARCH ?? 1), BATON_SEARCH ? 8 : 4)
  const { reports, faultCount } = await runAll(await loadSDK(), seeds, {
    length: BATON_SEARCH ? 10 : 3,
    patienceMs: 120_000,
  })
  assert.ok(reports.length === 0, reports.join('\n\n'))
  t.diagnostic(`injected ${faultCount} faults`)
})

test('the faults fit the SDK', () => Object.keys(faults).forEach(sourceWith))

test('a conversation fails if', { skip: !BATON_FAULT }, async t => {
  for (const name of Object.keys(faults).filter(name => new RegExp(BATON_FAULT).test(name))) {
    await t.test(name, async t => {
      const sdk = await loadSDK(name)
      let reports = []
      for (let seed = 1; reports.length === 0 && seed < 48; seed += 4) {
        const all = await runAll(sdk, seedsFrom(seed, 4), { length: 4, patienceMs: 20_000, endsEarly: true })
        reports = all.reports.filter(report => faults[name].at(-1).test(report))
      }
      assert.notEqual(reports.length, 0)
      t.diagnostic(reports[0].replace(/\s+/g, ' ').slice(0, 200))
    })
  }
})
