import type { AnyType, Session } from '../client.js'
import { refusal } from './errors.js'
import { backoffMs, pause } from './pause.js'
import type { Protocol } from './protocol.js'
import { Transfer } from './transfer.js'

export interface ImportOptions {
  /**
   * The version of the editor's schema that the update uses. It must be at least the `minSchemaVersion` given to
   * `defineYDoc`. The default is 0.
   */
  schemaVersion?: number
  /**
   * Aborts the import. A large update is sent in pieces, and the abort takes effect after the current piece. If that is
   * the last one, the import still succeeds.
   */
  signal?: AbortSignal
}

/**
 * How long an import retries while the session cannot accept the update, as when too many uploads are in progress.
 * Abandoned uploads of other imports expire within this time.
 */
const patienceMs = 300_000

/**
 * Merges an update of any size, such as the result of `Y.encodeStateAsUpdate`, into the document of a session. The
 * update takes effect as a whole or not at all. After any failure, repeat the import with the same bytes: they take
 * effect once.
 *
 * It rejects with the errors of `Session.call`. Their `appCode` may be `document_full`, `invalid_update`,
 * `missing_updates`, `update_too_slow` or `schema_outdated`, or `document_busy` if the document was too busy with other
 * uploads or a compaction to accept the update for five minutes.
 *
 * The update must have Yjs's default format, V1. Show a new document only after the import has resolved. Do not build
 * the document again for a repeat: it would have other ids, and add its content twice.
 */
export async function importYDoc<T extends AnyType>(
  session: Session<T>,
  update: Uint8Array,
  { schemaVersion = 0, signal = new AbortController().signal }: ImportOptions = {},
): Promise<void> {
  if (!(update instanceof Uint8Array)) throw new TypeError('importYDoc takes bytes: pass Y.encodeStateAsUpdate(doc)')
  const transfer = new Transfer(session as unknown as Session<Protocol>, schemaVersion, undefined)
  const deadline = performance.now() + patienceMs
  for (let attempts = 0; ; attempts++) {
    signal.throwIfAborted()
    if (await transfer.send(update, signal)) return
    if (performance.now() > deadline)
      throw refusal('document_busy', 'the document has had no room for the update: import it again later', true)
    await pause(backoffMs(attempts), signal)
  }
}
