// These faults have lost data, or have stored it twice. Each entry takes one fix out of dist/yjs:
// a file, a text that it has once, what replaces that text,
// and the complaint that the test must then make.
import assert from 'node:assert/strict'
import { cpSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const sdk = fileURLToPath(new URL('../..', import.meta.url))

export const faults = {
  'a failed edit stays in the memory': ['edits', 'replica.rollBack();', ';', /the pages differ/],
  "handlers get the document's own values": [
    'values',
    'values.copyOf(Reflect.get(arr, key))',
    'Reflect.get(arr, key)',
    /spoiled/,
  ],
  'a rollback forgets the folded updates': ['storage', 'replica.blobs.push(merged);', '', /the pages differ/],
  'an undone paste is sent again': ['encoding', 'omitsDeleted ? collect(run) : run', 'run', /the pages differ/],
  'a compaction removes old versions': ['replica', 'gc: !keepsDeleted', 'gc: true', /an old version differs/],
  'an edit in a subdocument is reported as saved': [
    'provider',
    ' && this.#subdocs.areSaved',
    '',
    /subdocument is reported as saved/,
  ],
}

/** Returns the path of a file of dist/yjs, relative to the SDK, and its source with a fault. */
export function sourceWith(name) {
  const [file, text, replacement] = faults[name],
    path = `dist/yjs/${file}.js`,
    parts = readFileSync(join(sdk, path), 'utf8').split(text)
  assert.equal(parts.length, 2, `update the fault "${name}": ${path} must have its text once`)
  return { path, source: parts.join(replacement) }
}

/** Returns a new directory that has the SDK with a fault, and its tests. */
export function copyWith(name) {
  const dir = mkdtempSync(join(tmpdir(), 'baton-yjs-fault-')),
    { path, source } = sourceWith(name)
  for (const part of ['package.json', 'dist', 'test']) cpSync(join(sdk, part), join(dir, part), { recursive: true })
  symlinkSync(join(sdk, 'node_modules'), join(dir, 'node_modules'))
  writeFileSync(join(dir, path), source)
  return dir
}
