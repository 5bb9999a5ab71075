// Runs the steps of sdk/testdata/scenarios.json on a kit or on nodes.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { runs } from './scenario-app.js'

export const scenarios = JSON.parse(
  readFileSync(new URL('../../testdata/scenarios.json', import.meta.url), 'utf8'),
).map((scenario, i) => ({ ...scenario, id: `${scenario.type ?? 'hooked'}:${i}` }))

const mapValues = (object, convert) =>
  Object.fromEntries(Object.entries(object).map(([key, value]) => [key, convert(value, key)]))

/** Returns what `target` has for the fields of an `expect` step. */
async function observe(target, id, expected) {
  const observers = {
    log: () => target.log(),
    kept: () => target.kept(),
    exists: () => target.exists(),
    pushes: () => mapValues(expected.pushes, (_, user) => target.pushes(user)),
    runs: () => mapValues(runs.get(id) ?? {}, keys => keys.length),
    keys: () => mapValues(runs.get(id) ?? {}, keys => new Set(keys).size),
  }
  const observed = {}
  for (const name of Object.keys(expected)) observed[name] = await observers[name]()
  return observed
}

function act(target, step) {
  if ('call' in step) return target.call(step.as, step.method ?? 'run', step.call)
  if ('query' in step) return target.query(step.as, step.query)
  if ('login' in step) return target.login(step.login)
  const [[name, argument]] = Object.entries(step)
  return target[name](argument)
}

/** `target` has a method for each kind of step and of observation. Its method `until` runs a check that may need time. */
export async function runSteps(target, { id, steps }) {
  for (const step of steps) {
    if (step.expect) {
      await target.until(async () => assert.deepEqual(await observe(target, id, step.expect), step.expect))
      continue
    }
    let error
    try {
      await act(target, step)
    } catch (thrown) {
      if (!step.error) throw thrown
      error = [thrown.code, thrown.appCode].filter(Boolean).join(' ')
    }
    assert.equal(error, step.error, `${JSON.stringify(step)} has the error ${error}`)
  }
}
