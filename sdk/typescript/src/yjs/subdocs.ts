// A subdocument's content is not a part of its parent's updates. It is stored only if it has a provider of its own.
import type * as Y from 'yjs'
import { refusal } from './errors.js'

export interface Provider { readonly saved: boolean; whenSaved(): Promise<void> }

export interface SubdocsOwner {
  /** Is called when `areSaved` may have changed. */
  changed(): void
  failed(error: Error): void
}

/** The latest provider of each document. One that was destroyed still knows whether its document has unsaved changes. */
const providers = new WeakMap<Y.Doc, { provider: Provider; owner: SubdocsOwner }>()
const watched = new WeakSet<Y.Doc>(), reported = new WeakSet<Y.Doc>()

/** Tells a provider whether the subdocuments of its document are saved, at any depth. */
export class Subdocs {
  constructor(private readonly doc: Y.Doc, provider: Provider, owner: SubdocsOwner) {
    providers.set(doc, { provider, owner })
    watch(doc)
  }

  get areSaved(): boolean { return areSaved(this.doc) }

  whenSaved(): Promise<unknown> { return whenSaved(this.doc) }

  /** Is called when the provider's own `saved` has changed. */
  tellParent(): void { ownerOf(parentOf(this.doc))?.changed() }
}

const parentOf = (doc: Y.Doc) => (doc._item?.parent as Y.AbstractType<unknown> | undefined)?.doc ?? undefined
const isUnstored = (doc: Y.Doc) => doc.store.clients.size > 0 && !providers.has(doc)

/** Returns the owner of the nearest document with a provider, from `doc` upwards. */
function ownerOf(doc: Y.Doc | undefined): SubdocsOwner | undefined {
  return doc && (providers.get(doc)?.owner ?? ownerOf(parentOf(doc)))
}

// A subdocument without a provider and without content has no subdocuments.
function areSaved(doc: Y.Doc): boolean {
  for (const subdoc of doc.subdocs) if (!(providers.get(subdoc)?.provider.saved ?? !isUnstored(subdoc))) return false
  return true
}

function whenSaved(doc: Y.Doc): Promise<unknown> {
  return Promise.all([...doc.subdocs].map(subdoc => isUnstored(subdoc) ? Promise.reject(notStored(subdoc)) : providers.get(subdoc)?.provider.whenSaved()))
}

function watch(doc: Y.Doc): void {
  if (watched.has(doc)) return
  watched.add(doc)
  doc.on('update', () => check(doc))
  doc.on('subdocs', ({ added }) => {
    added.forEach(watch)
    ownerOf(doc)?.changed()
  })
  doc.subdocs.forEach(watch)
  queueMicrotask(() => check(doc))
}

/** Reports a subdocument that has content and no provider. The page has until the next turn of the event loop to give it one. */
function check(doc: Y.Doc): void {
  if (!isUnstored(doc)) return
  ownerOf(doc)?.changed()
  if (reported.has(doc)) return
  reported.add(doc)
  setTimeout(() => isUnstored(doc) && ownerOf(doc)?.failed(notStored(doc)))
}

function notStored({ guid }: Y.Doc): Error {
  return refusal('subdocument_not_stored', `the subdocument ${guid} has changes that nothing stores: give it a session and a provider of its own`)
}
