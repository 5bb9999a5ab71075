// The options of a document type. `gc` and `minSchemaVersion` are also recorded in the state of each document that
// changes, so that an older version of the app, during a deploy or after a rollback, cannot destroy what the newer
// version has stored.
import { AppError } from '../index.js'
import { topic } from './protocol.js'
import type { DocTx } from './storage.js'

export interface Rules {
  maxBytes: number
  gc: boolean | undefined
  minSchemaVersion: number
  onChange: ((tx: DocTx) => unknown) | undefined
}

/**
 * The defaults of the state fields that record two options of `defineYDoc`: `yKeepsDeleted` is true for `gc: false`,
 * and `yMinSchema` is the highest `minSchemaVersion` so far. `yKeepsDeleted` is stored only if true. `defineYDoc`
 * overrides its default according to `gc`, so that `readYDoc` can read the option from the state.
 */
export const marks = { yKeepsDeleted: false as boolean | undefined, yMinSchema: 0 }

export const keepsDeleted = ({ gc }: Rules, state: typeof marks): boolean =>
  gc === undefined ? state.yKeepsDeleted === true : !gc
export const minSchemaOf = (rules: Rules, state: typeof marks): number =>
  Math.max(rules.minSchemaVersion, state.yMinSchema)

/** Throws `schema_outdated` if `version`, the version of a page's editor schema, is below the minimum for writing to the document. */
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

/**
 * Records that the document keeps deleted content. With `gc: false` this runs before every handler, because any handler
 * may save a Yjs snapshot, which needs the deleted content, even without changing the document.
 */
export function markVersions(tx: DocTx): void {
  tx.state.yKeepsDeleted = true
}

/** Records the options `gc` and `minSchemaVersion` in the document's state. Call it before a change is pushed. */
export function leaveMarks(tx: DocTx): void {
  const { rules, keepsDeleted } = tx.peekMemory(),
    { state } = tx
  state.yKeepsDeleted = keepsDeleted || undefined
  if (state.yMinSchema >= rules.minSchemaVersion) return
  state.yMinSchema = rules.minSchemaVersion
  // A null push makes pages read the document, and the reply tells them the new `minSchemaVersion`.
  tx.push(topic, null)
}
