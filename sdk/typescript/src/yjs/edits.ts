// Implements editYDoc, with which the application's handlers change a document.
import * as Y from 'yjs'
import { runHasEnded } from '../adapter.js'
import { AppError } from '../index.js'
import { storeChange } from './changes.js'
import { checkApplied, checkStructs, decodeStructs } from './guard.js'
import { documentFull, limitOf } from './limit.js'
import { resumePlans } from './plans.js'
import { type Change, hasChanges, type Replica } from './replica.js'
import { holdsContent } from './size.js'
import { type DocTx, storedBytes, storedBytesMax } from './storage.js'

/** The limit on the total size of one handler's edits. It is below the 3 MiB that a handler may write. */
const editBytesMax = 2 << 20

/** The bytes of the edits that each running handler has made. */
const editedBytes = new WeakMap<DocTx, number>()

let isEditing = false

/** Implements editYDoc. The edit runs synchronously, although the result is a promise, so edits cannot overlap. */
export function edit(tx: DocTx, work: (doc: Y.Doc) => unknown): Promise<void> {
  if (isEditing) throw new TypeError('editYDoc was called within editYDoc: change the document that you have')
  isEditing = true
  try {
    return Promise.resolve(editOrRollBack(tx, work))
  } catch (thrown) {
    // `runHasEnded` tags the error so that the SDK does not let it crash the process as an unhandled rejection, in case
    // the handler has forgotten to await `editYDoc`.
    return Promise.reject(thrown instanceof Error ? runHasEnded(thrown) : thrown)
  } finally {
    isEditing = false
  }
}

function editOrRollBack(tx: DocTx, work: (doc: Y.Doc) => unknown): void {
  const replica = replicaOf(tx)
  let isIntact = false,
    change
  try {
    change = replica.change(
      doc =>
        doc.transact(transaction => {
          try {
            refuseAsync(work(doc))
          } finally {
            isIntact = !hasChanges(transaction)
          }
        }),
      { sharesValues: true },
    )
    check(tx, replica, change)
  } catch (thrown) {
    replica.resetValues()
    const { store } = replica.doc
    if (!isIntact || store.pendingStructs || store.pendingDs || hasEditedSubdoc(replica.doc)) replica.rollBack()
    throw thrown
  }
  if (change) storeChange(tx, change)
  resumePlans(tx)
}

function replicaOf(tx: DocTx): Replica {
  try {
    return tx.peekMemory()
  } catch (cause) {
    if (!(cause instanceof TypeError)) throw cause
    throw new TypeError(
      'editYDoc needs the tx of a call, an alarm or a hook: from a task or a tick make a call, and from migrate set an alarm',
      { cause },
    )
  }
}

function refuseAsync(result: unknown): void {
  if (!(result instanceof Promise)) return
  // The async function passed to `editYDoc` keeps running, and rejects if it changes the document later. Ignore that
  // rejection, because the TypeError below already reports the mistake.
  result.catch(() => {})
  throw new TypeError('the function of editYDoc must not be async: await what you need first')
}

const hasEditedSubdoc = (doc: Y.Doc) => [...doc.subdocs].some(subdoc => subdoc.store.clients.size > 0)

/**
 * Validates a handler's change, which is already applied to the document, by the same rules as an update from a page.
 */
function check(tx: DocTx, replica: Replica, change: Change | undefined): void {
  const { doc } = replica,
    { structs } = change ? decodeStructs(change.update) : { structs: [] }
  if (hasEditedSubdoc(doc)) {
    throw new AppError(
      'subdocument_not_stored',
      "a subdocument's content is not stored with its parent: edit it in a session of its own",
      { permanent: true },
    )
  }
  checkStructs(structs)
  checkApplied(doc, structs)
  if (!change) return
  const bytes = (editedBytes.get(tx) ?? 0) + change.update.length
  if (bytes > editBytesMax) {
    throw new AppError(
      'update_too_large',
      `the edits of one handler have at most ${editBytesMax} bytes: spread them over several calls`,
      { permanent: true },
    )
  }
  const limit = limitOf(replica, structs.some(holdsContent)),
    mayExceed = structs.length > 0 && change.growth > 0 && replica.size + change.growth > limit
  if (mayExceed) {
    const size = Y.encodeStateAsUpdate(doc).length
    if (size > limit) throw documentFull(replica)
    change.growth = size - replica.size
  }
  if (storedBytes(tx) + change.update.length > storedBytesMax)
    throw new AppError('document_busy', 'the document is being compacted: try again in a few seconds')
  editedBytes.set(tx, bytes)
}
