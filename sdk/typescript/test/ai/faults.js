// Each entry takes one fix out of dist/ai: a file, a text that it has once, what replaces that text,
// and the complaint that the test must then make.
import assert from 'node:assert/strict'
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

export const faults = {
  'a key outlasts its turn': ['task/answer.js', 'turnOf(this.entry)', '0', /have one key/],
  'a key differs in each attempt': ['task/answer.js', 'turnOf(this.entry)', 'Math.random()', /under several keys/],
  'an interrupted step stays': [
    'task/answer.js',
    "to === undefined ? [] : [{ type: 'reset-step', to }]",
    '[]',
    /the messages differ/,
  ],
  "the result of a provider's tool is taken back": [
    'task/resume.js',
    'if (step.some(isOutput))',
    'if (false)',
    /under several keys/,
  ],
  'onEnd gets results without their calls': ['task/prompt.js', "part.type === 'start'", 'false', /the messages differ/],
  'half an answer counts as whole': [
    'task/pass.js',
    "chunk.finishReason === 'interrupted'",
    'false',
    /the messages differ/,
  ],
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
  const folder = mkdtempSync(resolve(dist, '../node_modules/.faulty-'))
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
