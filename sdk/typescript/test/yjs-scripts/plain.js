// The model: Y.Docs that are joined directly through a hub.
import * as Y from 'yjs'
import { applyEdit, contentOf, handlersClientID, newPage } from './script.js'

/** Where Baton differs from plain Yjs on purpose. The model follows these rules, and src/yjs/DESIGN.md has each. */
export const differences = [
  "A handler's edit that throws or is refused has no effect at all. Yjs would keep its first part.",
  'A handler that changes a plain value in place, and does not set it again, changes nothing for later handlers or in the storage.',
  'A change that would exceed `maxBytes` stays in its page.',
  'The edits of a viewer stay in its page until the user may write.',
  'The edits of an outdated page stay in that page.',
  'Content that was refused and then deleted is never stored, also with `gc: false`.',
]

export class Plain {
  pages = new Map()

  constructor({ keepsDeleted }) {
    this.keepsDeleted = keepsDeleted
    this.hub = new Y.Doc({ gc: !keepsDeleted })
    this.hub.clientID = handlersClientID
  }

  open(user, clientID, keepsDoc) {
    const former = this.pages.get(user),
      { isOnline = true, mayWrite = !['eve', 'old'].includes(user) } = former ?? {}
    this.pages.set(user, { ...newPage(clientID, this.keepsDeleted, keepsDoc && former.doc), isOnline, mayWrite })
  }

  handle({ failure, edits }) {
    if (failure !== 'throwsLater') for (const edit of edits) applyEdit(this.hub, edit)
  }

  /** Exchanges all updates, except those of the page of `refusedUser`. */
  settle(refusedUser) {
    const send = (from, to) => Y.applyUpdate(to, Y.encodeStateAsUpdate(from, Y.encodeStateVector(to)), 'remote')
    const online = [...this.pages].filter(([, page]) => page.isOnline)
    for (const [user, { doc, mayWrite }] of online) if (mayWrite && user !== refusedUser) send(doc, this.hub)
    for (const [, { doc }] of online) send(this.hub, doc)
  }

  get contents() {
    return Object.fromEntries([...this.pages].map(([user, { doc }]) => [user, contentOf(doc)]))
  }
}
