// The differential test of the Yjs adapter: random scripts run on plain Y.Docs, and on Baton with crashes and reloads.
// BATON_SEED repeats one script. BATON_SEARCH=N runs the script with the seed N. BATON_MUTANTS=1 takes fixes out of the adapter.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync, rmSync } from 'node:fs'
import { test } from 'node:test'
import { compare } from './yjs-scripts/comparison.js'
import { copyWith, faults, sourceWith } from './yjs-scripts/faults.js'
import { differences } from './yjs-scripts/plain.js'
import { makeScript } from './yjs-scripts/script.js'

const { BATON_BIN, BATON_SEED, BATON_SEARCH, BATON_MUTANTS, PATH } = process.env
const seedsFrom = (first, count) => Array.from({ length: count }, (_, i) => first + i)
const run = seed => compare(makeScript(seed, seed < 1000 ? 40 : 120))

test('Baton does what plain Yjs does', async t => {
  for (const seed of (BATON_SEED ?? BATON_SEARCH)?.split(',').map(Number) ?? seedsFrom(1, 4)) {
    const { faults } = await run(seed)
    t.diagnostic(`injected ${Object.values(faults).reduce((sum, count) => sum + count)} faults`)
  }
})

test('a script repeats from its seed', { skip: Boolean(BATON_SEED) }, async () => {
  const [first, second] = [await compare(makeScript(7, 15)), await compare(makeScript(7, 15))]
  assert.deepEqual(first, second)
})

test(
  'the design notes have the intended differences, and the faults fit the adapter',
  { skip: Boolean(BATON_SEED) },
  () => {
    const notes = readFileSync(new URL('../src/yjs/DESIGN.md', import.meta.url), 'utf8')
    assert.deepEqual(
      differences.filter(difference => !notes.includes(difference)),
      [],
    )
    Object.keys(faults).forEach(sourceWith)
  },
)

test('a script fails if', { skip: !BATON_MUTANTS, concurrency: 2 }, t =>
  Promise.all(
    Object.keys(faults).map(name =>
      t.test(name, async t => {
        const cwd = copyWith(name),
          env = { PATH, BATON_BIN, BATON_SEED: seedsFrom(1, 30).join() }
        t.after(() => rmSync(cwd, { recursive: true }))
        const output = await new Promise(resolve =>
          execFile(process.execPath, ['test/yjs-scripts.test.js'], { cwd, env }, (_, stdout) => resolve(stdout)),
        )
        const [report, failure] =
          /(BATON_SEED=\d+ fails in step \d+)[^]*?\n\s+at /.exec(output) ??
          assert.fail(`no script has noticed it:\n${output.slice(-1000)}`)
        assert.match(report, faults[name].at(-1))
        t.diagnostic(failure)
      }),
    ),
  ),
)
