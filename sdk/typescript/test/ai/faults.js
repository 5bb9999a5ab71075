// Each entry takes one fix out of dist/ai: a file, a text that it has once, and what replaces that text.
import assert from 'node:assert/strict'
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { fileURLToPath, pathToFileURL } from 'node:url'

export const faults = {
  'a key is the id of its call': ['task/step-calls.js', 'key: randomUUID()', 'key: given'],
  'a key differs in each attempt': [
    'task/answer.js',
    'key: keyOf(this.entry.id,',
    'key: Math.random() + keyOf(this.entry.id,',
  ],
  'steps count from zero after a crash': ['task/answer.js', 'const steps = countSteps(kept);', 'const steps = 0;'],
  'a permanent failure is retried': ['task/answer.js', 'throw toPermanent(', 'throw ('],
  'a large value stays in its chunk': ['task/recorder.js', 'splitValue(chunk)', '{ item: chunk, files: [] }'],
  'the function writes its first parts again': [
    'task/answer.js',
    'hasPrelude: kept.chunks.length > 0',
    'hasPrelude: false',
  ],
  'an interrupted step stays': ['task/answer.js', "to === undefined ? [] : [{ type: 'reset-step', to }]", '[]'],
  "the result of a provider's tool is taken back": ['task/resume.js', 'if (step.some(isOutput))', 'if (false)'],
  'half an answer counts as whole': ['task/pass.js', "chunk.finishReason === 'interrupted'", 'false'],
  'a crash ends a call that waits': ['task/answer.js', '!runs(call) && !waits(call)', '!runs(call)'],
  'a transient part is stored': ['task/recorder.js', "if ('transient' in chunk && chunk.transient)", 'if (false)'],
  'a removed message is not deleted': ['session/removal.js', 'state.removed.push([first.number, to]);', ''],
  'the files of a removed message stay': ['session/sweep.js', 'await releaseFiles(tx, items, number);', ''],
  'a repeated id hides an approval': [
    'page/responses.js',
    'open => open.at === at)',
    'open => open.at === at && !last.items.some(chunk => chunk.toolCallId === open.id && /output/.test(chunk.type)))',
  ],
  "a page's tool runs only in the tab that has asked": [
    'page/callbacks.js',
    'last && status.isOwn && !status.running',
    'last && this.#unfinished.has(last) && !status.running && (this.seen ??= last) !== last',
  ],
  'a refused message vanishes': ['page/controller.js', 'item.error = error;', 'outbox.drop([item]);'],
  'an answer cannot be continued': ['session/requests.js', "if (tx.task('answer') || !isWhole)", 'if (true)'],
}

const dist = fileURLToPath(new URL('../../dist', import.meta.url))

/** Returns the path and the source of the file that has a fault. */
export function sourceWith(name) {
  const [file, text, replacement] = faults[name]
  const parts = readFileSync(`${dist}/ai/${file}`, 'utf8').split(text)
  assert.equal(parts.length, 2, `update the fault "${name}": ${file} must have its text once`)
  return [`ai/${file}`, parts.join(replacement)]
}

/** Resolves to the exports of the SDK for an app and a page of a chat, with a fault if one is named. */
export async function loadSDK(fault) {
  const load = async folder =>
    Object.assign(
      {},
      ...(await Promise.all(['index', 'ai', 'ai/react'].map(name => import(pathToFileURL(`${folder}/${name}.js`))))),
    )
  if (!fault) return load(dist)
  const folder = mkdtempSync(`${dist}/../node_modules/.faulty-`)
  try {
    const [file, source] = sourceWith(fault)
    cpSync(dist, folder, { recursive: true })
    writeFileSync(`${folder}/package.json`, '{"type":"module"}')
    writeFileSync(`${folder}/${file}`, source)
    return await load(folder)
  } finally {
    rmSync(folder, { recursive: true })
  }
}
