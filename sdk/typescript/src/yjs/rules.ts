// The options of a type of documents. Two of them also leave a mark in each document that is changed under them, so that an older
// version of the app, during a deploy or after a rollback, cannot destroy what the newer version has stored.
import { AppError } from '../index.js'
import { topic } from './protocol.js'
import type { DocTx } from './storage.js'

export interface Rules {
  maxBytes: number
  gc: boolean | undefined
  minSchemaVersion: number
  onChange: ((tx: DocTx) => unknown) | undefined
}

/** `yKeepsDeleted` is stored only as true. Its default is that of the type, from which `readYDoc` learns the option. */
export const marks = { yKeepsDeleted: false as boolean | undefined, yMinSchema: 0 }

export const keepsDeleted = ({ gc }: Rules, state: typeof marks): boolean =>
  gc === undefined ? state.yKeepsDeleted === true : !gc
export const minSchemaOf = (rules: Rules, state: typeof marks): number =>
  Math.max(rules.minSchemaVersion, state.yMinSchema)

/** Throws unless a page with this version of the schema may write. */
export function checkSchema(tx: DocTx, rules: Rules, version: unknown = 0): void {
  const lowest = minSchemaOf(rules, tx.state)
  if (!Number.isSafeInteger(version) || (version as number) < 0)
    throw new AppError('bad_payload', 'a schemaVersion is a whole number')
  if ((version as number) < lowest)
    throw new AppError(
      'schema_outdated',
      `the page has the schema version ${version}, and the document needs ${lowest}: reload the page`,
    )
}

/** Runs before each handler under `gc: false`. Any of them may save a version, also of a document that does not change. */
export function markVersions(tx: DocTx): void {
  tx.state.yKeepsDeleted = true
}

/** Is called before a change is pushed. */
export function leaveMarks(tx: DocTx): void {
  const { rules, keepsDeleted } = tx.peekMemory(),
    { state } = tx
  state.yKeepsDeleted = keepsDeleted || undefined
  if (state.yMinSchema >= rules.minSchemaVersion) return
  state.yMinSchema = rules.minSchemaVersion
  tx.push(topic, null) // pages read, and learn the version
}
