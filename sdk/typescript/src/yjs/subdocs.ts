// A subdocument's content is not a part of its parent's updates. It is stored only if it has a provider of its own.
//
// `subdoc.destroy()` unloads a subdocument: Yjs puts an empty Y.Doc with the same guid in its place. The former Y.Doc still belongs
// to its parent until its changes are saved. Deleting a subdocument unloads it too; if its guid is elsewhere in the tree, it has moved.
import * as Y from 'yjs'
import { refusal } from './errors.js'

export interface Provider {
  readonly saved: boolean
  readonly status: string
  whenSaved(): Promise<void>
  destroy(): void
}

export interface SubdocsOwner {
  /** Is called when a subdocument may have gone from saved to unsaved, or back. */
  changed(): void
  failed(error: Error): void
  isDestroyed(): boolean
}

/**
 * The latest provider of each document. A destroyed provider stays here, because it knows whether the document has
 * unsaved changes.
 */
const providers = new WeakMap<Y.Doc, { provider: Provider; owner: SubdocsOwner }>()
/** Maps a document to its direct subdocuments, including unloaded (destroyed) ones that may still have unsaved changes. */
const families = new WeakMap<Y.Doc, Set<Y.Doc>>()
/**
 * For each root document: the subdocuments, at any depth, that were unloaded or removed, and may have unsaved changes.
 */
const formers = new WeakMap<Y.Doc, Set<Y.Doc>>()
const parents = new WeakMap<Y.Doc, Y.Doc>()
const reported = new WeakSet<Y.Doc>()

/** Tells a provider whether the subdocuments of its document are saved, at any depth. */
export class Subdocs {
  constructor(
    private readonly doc: Y.Doc,
    provider: Provider,
    owner: SubdocsOwner,
  ) {
    providers.set(doc, { provider, owner })
    watch(doc)
  }

  get areSaved(): boolean {
    return unsavedOf(this.doc).length === 0
  }

  /** Whether the document is a subdocument, and the provider of its nearest ancestor has not been destroyed. */
  get hasLiveParent(): boolean {
    return ownerOf(parentOf(this.doc))?.isDestroyed() === false
  }

  whenSaved(): Promise<unknown> {
    return Promise.all(
      unsavedOf(this.doc).map(
        subdoc => providers.get(subdoc)?.provider.whenSaved() ?? Promise.reject(notStored(subdoc)),
      ),
    )
  }

  /** Notifies the provider of the nearest ancestor document that this provider's `saved` has changed. */
  tellParent(): void {
    ownerOf(parentOf(this.doc))?.changed()
  }

  /** Destroys the providers that are still saving unloaded subdocuments. */
  destroy(): void {
    for (const subdoc of unloadedOf(this.doc)) providers.get(subdoc)?.provider.destroy()
  }
}

/**
 * Copies unsaved changes into a reloaded subdocument, from earlier Y.Docs with the same guid that no provider is
 * saving. Call it before `doc` gets its provider.
 */
export function inheritChanges(doc: Y.Doc): void {
  watch(doc)
  if (!parentOf(doc)) return
  for (const former of formersOf(doc))
    if (former !== doc && former.guid === doc.guid && isStranded(former)) handOver(former, doc)
}

/**
 * Preserves the unsaved changes of subdocuments that were moved within the tree that `doc` belongs to. A move destroys
 * the old Y.Doc, and creates one with the same guid. If only the new one has a working provider, the changes are copied
 * to it. Otherwise the old Y.Doc is tracked under the new parent, which counts as unsaved until the changes are stored.
 */
function followMoves(doc: Y.Doc): void {
  for (const former of formersOf(doc)) {
    if (!former.isDestroyed) continue
    if (isSaved(former)) {
      formersOf(doc).delete(former)
      continue
    }
    const successors = descendantsOf(rootOf(doc)).filter(subdoc => subdoc.guid === former.guid)
    const replacement = successors.find(subdoc => providers.get(subdoc)?.owner.isDestroyed() === false)
    if (replacement && isStranded(former)) handOver(former, replacement)
    else if (successors.length > 0) adopt(parentOf(successors[0]!)!, former)
  }
}

function handOver(former: Y.Doc, replacement: Y.Doc): void {
  formersOf(former).delete(former)
  Y.applyUpdate(replacement, Y.encodeStateAsUpdate(former))
  for (const nested of unloadedOf(former)) adopt(replacement, nested)
  families.get(former)!.clear()
  families.get(parentOf(former)!)?.delete(former)
  providers.get(former)?.provider.destroy()
  ownerOf(parentOf(former))?.changed()
}

function formersOf(doc: Y.Doc): Set<Y.Doc> {
  const root = rootOf(doc)
  if (!formers.has(root)) formers.set(root, new Set())
  return formers.get(root)!
}

function rootOf(doc: Y.Doc): Y.Doc {
  const parent = parentOf(doc)
  return parent ? rootOf(parent) : doc
}

function descendantsOf(doc: Y.Doc): Y.Doc[] {
  return doc.isDestroyed
    ? []
    : [...doc.subdocs].filter(subdoc => !subdoc.isDestroyed).flatMap(subdoc => [subdoc, ...descendantsOf(subdoc)])
}

/** Reports whether a Y.Doc was unloaded with unsaved changes, and has no connected provider to send them. */
const isStranded = (doc: Y.Doc) =>
  doc.isDestroyed && !isSaved(doc) && (providers.get(doc)?.provider.status ?? 'disconnected') === 'disconnected'

const parentOf = (doc: Y.Doc) =>
  parents.get(doc) ?? (doc._item?.parent as Y.AbstractType<unknown> | undefined)?.doc ?? undefined
const unloadedOf = (doc: Y.Doc) => [...(families.get(doc) ?? [])].filter(child => child.isDestroyed)
const isUnstored = (doc: Y.Doc) => doc.store.clients.size > 0 && !providers.has(doc)

// Reports whether a subdocument has no unsaved changes. If it has no provider, nothing stores it, so it counts as saved
// only while it has never had content.
const isSaved = (doc: Y.Doc) => providers.get(doc)?.provider.saved ?? !isUnstored(doc)

/** Returns the callbacks of the provider of `doc`, or else of its nearest ancestor that has a provider. */
function ownerOf(doc: Y.Doc | undefined): SubdocsOwner | undefined {
  return doc && (providers.get(doc)?.owner ?? ownerOf(parentOf(doc)))
}

/**
 * Returns the subdocuments that have unsaved changes. One that was deleted from the document does not count, unless it
 * is inserted again, as by an undo.
 */
function unsavedOf(doc: Y.Doc): Y.Doc[] {
  const unsaved = [...new Set([...doc.subdocs, ...unloadedOf(doc)])].filter(subdoc => !isSaved(subdoc))
  if (unsaved.length === 0) return unsaved
  const guids = doc.getSubdocGuids()
  return unsaved.filter(subdoc => guids.has(subdoc.guid))
}

function watch(doc: Y.Doc): void {
  if (families.has(doc)) return
  const children = new Set<Y.Doc>()
  families.set(doc, children)
  keepOwnClientID(doc)
  doc.on('update', () => check(doc))
  doc.on('afterTransactionCleanup', ({ subdocsAdded }) => {
    // Register new subdocuments here, before the application's listeners of `subdocs` run.
    for (const subdoc of subdocsAdded) adopt(doc, subdoc)
  })
  doc.on('subdocs', ({ added, removed }) => {
    for (const subdoc of added) adopt(doc, subdoc)
    for (const subdoc of removed) if (children.has(subdoc)) formersOf(doc).add(subdoc)
    // Do nothing more while a removed subdocument is not destroyed yet. Yjs destroys it next, and then emits `subdocs`
    // again.
    if ([...removed].some(subdoc => !subdoc.isDestroyed)) return
    followMoves(doc)
    for (const subdoc of unloadedOf(doc)) if (isSaved(subdoc)) children.delete(subdoc)
    ownerOf(doc)?.changed()
  })
  for (const subdoc of doc.subdocs) adopt(doc, subdoc)
  queueMicrotask(() => check(doc))
}

function adopt(parent: Y.Doc, subdoc: Y.Doc): void {
  const before = parents.get(subdoc)
  parents.set(subdoc, parent)
  watch(parent)
  families.get(parent)!.add(subdoc)
  watch(subdoc)
  if (!before || before === parent) return
  families.get(before)!.delete(subdoc)
  for (const doc of [parent, before]) ownerOf(doc)?.changed()
}

/**
 * Gives a subdocument its own client id, and keeps Yjs from overwriting that id. Yjs 13.6.33 assigns the parent's
 * client id to subdocuments, so two Y.Docs with the same guid would give different edits the same ids.
 */
function keepOwnClientID(doc: Y.Doc): void {
  let clientID = parentOf(doc) ? new Y.Doc().clientID : doc.clientID
  Object.defineProperty(doc, 'clientID', {
    get: () => clientID,
    set(id: number) {
      if (id !== parentOf(doc)?.clientID) clientID = id
    },
  })
}

/**
 * If `doc` is a subdocument with content but no provider to store it, makes the nearest ancestor's provider emit the
 * error `subdocument_not_stored`, once. The application has until the next turn of the event loop to create the missing
 * provider.
 */
function check(doc: Y.Doc): void {
  if (!isUnstored(doc)) return
  ownerOf(doc)?.changed()
  if (reported.has(doc)) return
  reported.add(doc)
  setTimeout(() => {
    const parent = parentOf(doc)
    if (parent && isUnstored(doc) && unsavedOf(parent).includes(doc)) ownerOf(doc)?.failed(notStored(doc))
  })
}

function notStored({ guid }: Y.Doc): Error {
  return refusal(
    'subdocument_not_stored',
    `the subdocument ${guid} has changes that nothing stores: give it a session and a provider of its own`,
  )
}
