// Each entry takes one fix out of dist/yjs: a file, a text that it has once, and what replaces that text.
import assert from 'node:assert/strict'
import { cpSync, mkdtempSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

const sdk = fileURLToPath(new URL('../..', import.meta.url))

export const faults = {
  'a failed edit stays in the memory': ['edits', 'replica.rollBack();', ';'],
  'a direct change stays in the memory': ['replica', 'this.rollBack();', ';'],
  "handlers get the document's own values": ['values', 'values.copyOf(Reflect.get(arr, key))', 'Reflect.get(arr, key)'],
  'the document keeps the values that a handler has set': ['edits', 'sharesValues: true', 'sharesValues: false'],
  'a later handler sees a value that was changed in place': ['replica', '[beforeUse]() { this.resetValues(); }', ''],
  'a failed edit leaves a value that it has changed in place': ['edits', 'replica.resetValues();', ''],
  'an async edit is accepted': ['edits', 'refuseAsync(work(doc));', 'work(doc);'],
  "a handler's values are not checked": ['edits', 'checkStructs(structs);', ''],
  "a handler's edit may exceed the limit": ['edits', 'if (mayExceed)', 'if (false)'],
  "a handler's edit in a subdocument is acknowledged": ['edits', 'if (hasEditedSubdoc(doc))', 'if (false)'],
  'a rollback forgets the folded updates': ['storage', 'replica.blobs.push(merged);', ''],
  'an undone paste is sent again': ['encoding', 'omitsDeleted ? collect(run) : run', 'run'],
  'a page with gc: false sends an undone paste again': [
    'sender',
    'this.outbox.condense(true);',
    'this.outbox.condense();',
  ],
  'the deletions of an update do not count': ['limit', 'added.bytes - freedBytes()', 'added.bytes'],
  'a compaction removes old versions': ['replica', 'gc: !keepsDeleted', 'gc: true'],
  'a rollback removes old versions': ['rules', 'gc === undefined ? state.yKeepsDeleted === true : !gc', 'gc === false'],
  'an old page may write': ['writes', 'checkSchema(tx, this.rules, schemaVersion);', ''],
  'an old page may write after a rollback': [
    'rules',
    'Math.max(rules.minSchemaVersion, state.yMinSchema)',
    'rules.minSchemaVersion',
  ],
  'an old page is not told': ['provider', 'minSchemaVersion <= this.#schemaVersion', 'true'],
  'a promoted viewer stays read-only': ['provider', 'signal.aborted || this.#followMembership()', 'true'],
  'a page without a place never loads': ['provider', "['connection_full', 'quota_exceeded']", '[]'],
  'a page without a place misses changes': ['provider', 'if (lastPush !== position.lastPush)', 'if (false)'],
  'an edit in a subdocument is reported as saved': ['provider', ' && this.#subdocs.areSaved', ''],
  'an edit in an unloaded subdocument is reported as saved': [
    'subdocs',
    '[...doc.subdocs, ...unloadedOf(doc)]',
    'doc.subdocs',
  ],
  'a demoted page that polls is not told': [
    'provider',
    'if (round % probeRounds',
    'if (this.#denial && round % probeRounds',
  ],
  'onChange runs only once': ['changes', 'replica.isChangeAnnounced = false;', ''],
  'a reader gets deleted content': ['reading', 'mayHaveDeleted && bytesOf', 'false && bytesOf'],
  'deleted content stays in the storage': ['changes', "tx.setAlarm('yjs.compact', { ...erasureAlarm,", 'void ({'],
  'a compaction leaves the tail': ['compaction', 'if (fold(tx))', 'if (false)'],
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
