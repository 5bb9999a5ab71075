// A subdocument's content is not a part of its parent's updates. It is stored only if it has a provider of its own.
//
// `subdoc.destroy()` unloads a subdocument: Yjs puts an empty Y.Doc with the same guid in its place. The former Y.Doc still belongs
// to its parent until its changes are saved.
import * as Y from 'yjs'
import { refusal } from './errors.js'

export interface Provider { readonly saved: boolean; readonly status: string; whenSaved(): Promise<void>; destroy(): void }

export interface SubdocsOwner {
  /** Is called when `areSaved` may have changed. */
  changed(): void
  failed(error: Error): void
  isDestroyed(): boolean
}

/** The latest provider of each document. One that was destroyed still knows whether its document has unsaved changes. */
const providers = new WeakMap<Y.Doc, { provider: Provider; owner: SubdocsOwner }>()
/** For each watched document: its subdocuments, also unloaded ones that may have changes, and the guids that were ever unloaded. */
const families = new WeakMap<Y.Doc, { children: Set<Y.Doc>; unloadedGuids: Set<string> }>()
const parents = new WeakMap<Y.Doc, Y.Doc>()
const reported = new WeakSet<Y.Doc>()

/** Tells a provider whether the subdocuments of its document are saved, at any depth. */
export class Subdocs {
  constructor(private readonly doc: Y.Doc, provider: Provider, owner: SubdocsOwner) {
    providers.set(doc, { provider, owner })
    watch(doc)
  }

  get areSaved(): boolean { return unsavedOf(this.doc).length === 0 }

  /** The document is a subdocument, and the provider above it is in use. */
  get hasLiveParent(): boolean { return ownerOf(parentOf(this.doc))?.isDestroyed() === false }

  whenSaved(): Promise<unknown> {
    return Promise.all(unsavedOf(this.doc).map(subdoc => providers.get(subdoc)?.provider.whenSaved() ?? Promise.reject(notStored(subdoc))))
  }

  /** Is called when the provider's own `saved` has changed. */
  tellParent(): void { ownerOf(parentOf(this.doc))?.changed() }

  /** Destroys the providers that are still saving unloaded subdocuments. */
  destroy(): void { for (const subdoc of unloadedOf(this.doc)) providers.get(subdoc)?.provider.destroy() }
}

/** Gives a subdocument that is loaded again the changes of its former Y.Docs that nothing is sending. Call it before it has a provider. */
export function inheritChanges(doc: Y.Doc): void {
  watch(doc)
  const parent = parentOf(doc)
  if (!parent) return
  for (const former of unloadedOf(parent)) {
    const provider = providers.get(former)?.provider
    if (former === doc || former.guid !== doc.guid || isSaved(former) || provider && provider.status !== 'disconnected') continue
    Y.applyUpdate(doc, Y.encodeStateAsUpdate(former))
    for (const nested of unloadedOf(former)) adopt(doc, nested)
    families.get(former)!.children.clear()
    families.get(parent)!.children.delete(former)
    provider?.destroy()
  }
}

const parentOf = (doc: Y.Doc) => parents.get(doc) ?? (doc._item?.parent as Y.AbstractType<unknown> | undefined)?.doc ?? undefined
const unloadedOf = (doc: Y.Doc) => [...families.get(doc)?.children ?? []].filter(child => child.isDestroyed)
const isUnstored = (doc: Y.Doc) => doc.store.clients.size > 0 && !providers.has(doc)

// A subdocument without a provider and without content has no subdocuments.
const isSaved = (doc: Y.Doc) => providers.get(doc)?.provider.saved ?? !isUnstored(doc)

/** Returns the owner of the nearest document with a provider, from `doc` upwards. */
function ownerOf(doc: Y.Doc | undefined): SubdocsOwner | undefined {
  return doc && (providers.get(doc)?.owner ?? ownerOf(parentOf(doc)))
}

/** Returns the subdocuments that have unsaved changes. One that was deleted from the document does not count, unless it comes back. */
function unsavedOf(doc: Y.Doc): Y.Doc[] {
  const unsaved = [...new Set([...doc.subdocs, ...unloadedOf(doc)])].filter(subdoc => !isSaved(subdoc))
  if (unsaved.length === 0) return unsaved
  const guids = doc.getSubdocGuids()
  return unsaved.filter(subdoc => guids.has(subdoc.guid))
}

function watch(doc: Y.Doc): void {
  if (families.has(doc)) return
  const family = { children: new Set<Y.Doc>(), unloadedGuids: new Set<string>() }
  families.set(doc, family)
  renewClientID(doc)
  doc.on('update', () => check(doc))
  doc.on('subdocs', ({ added, removed }) => {
    for (const { guid } of removed) family.unloadedGuids.add(guid)
    for (const subdoc of added) adopt(doc, subdoc)
    for (const subdoc of unloadedOf(doc)) if (isSaved(subdoc)) family.children.delete(subdoc)
    ownerOf(doc)?.changed()
  })
  for (const subdoc of doc.subdocs) adopt(doc, subdoc)
  queueMicrotask(() => check(doc))
}

function adopt(parent: Y.Doc, subdoc: Y.Doc): void {
  parents.set(subdoc, parent)
  families.get(parent)!.children.add(subdoc)
  watch(subdoc)
}

/** Yjs gives each Y.Doc of a subdocument the parent's client id. An edit before it has synced would get the id of an earlier edit. */
function renewClientID(doc: Y.Doc): void {
  const parent = parentOf(doc)
  if (parent && families.get(parent)?.unloadedGuids.has(doc.guid)) doc.clientID = new Y.Doc().clientID
}

/** Reports a subdocument that has content and no provider. The page has until the next turn of the event loop to give it one. */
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
  return refusal('subdocument_not_stored', `the subdocument ${guid} has changes that nothing stores: give it a session and a provider of its own`)
}
