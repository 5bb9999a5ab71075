// Yjs stores and returns objects, arrays and bytes by reference, so changing one in place would alter the document
// without an update. This module prevents that.
import { isDeepStrictEqual } from 'node:util'
import * as Y from 'yjs'

type Content = Y.Item['content']
type List = Y.ContentAny | Y.ContentJSON

/**
 * Isolates the plain values in a document (objects, arrays and bytes) from application code. The document keeps the
 * originals, and only they are encoded. A reader gets a copy, the same one until `reset`, and so can change a value and
 * set it again as in any Y.Doc.
 */
export class Values {
  #copies = new WeakMap<object, unknown>()
  readonly #listMethods = listMethodsOf(this)

  /**
   * Discards the copies of the document's objects and arrays that were handed to application code. Later reads get
   * fresh copies, without any changes that were made in place.
   */
  reset(): void {
    this.#copies = new WeakMap()
  }

  copyOf(original: unknown): unknown {
    if (!isObject(original)) return original
    if (!this.#copies.has(original)) this.#copies.set(original, clone(original))
    return this.#copies.get(original)
  }

  /**
   * Returns a copy of `original`, and reuses the cached copy only if nobody has modified it. Text formatting attributes
   * need this check, because Yjs itself reads them, and would write a modified value back into the document with the
   * next edit.
   */
  #intactCopyOf(original: unknown): unknown {
    if (!isDeepStrictEqual(this.copyOf(original), original)) this.#copies.delete(original as object)
    return this.copyOf(original)
  }

  /**
   * Protects newly inserted objects, arrays and bytes from changes in place, by making reads return copies. `from` is
   * the document's state vector before the insertions. Set `areShared` if the application may still hold references to
   * the inserted values, so that the document keeps clones instead.
   */
  protectSince(doc: Y.Doc, from: ReadonlyMap<number, number>, areShared: boolean): void {
    for (const [client, structs] of doc.store.clients) {
      const clock = from.get(client) ?? 0
      if (clock >= Y.getState(doc.store, client)) continue
      for (const struct of structs.slice(Y.findIndexSS(structs, clock)))
        if (struct instanceof Y.Item) this.protect(struct.content, areShared)
    }
  }

  protect(content: Content, isShared: boolean): void {
    if (content instanceof Y.ContentAny || content instanceof Y.ContentJSON) this.#protectList(content, isShared)
    else if (content instanceof Y.ContentBinary) this.#protectField(content, 'content', isShared && clone)
    else if (content instanceof Y.ContentEmbed) this.#protectField(content, 'embed', isShared && cloneAsJSON)
    else if (content instanceof Y.ContentFormat) this.#protectField(content, 'value', isShared && cloneAsJSON)
    else if (content instanceof Y.ContentDoc) this.#protectSubdoc(content)
  }

  #protectList(content: List, isShared: boolean): void {
    if (Object.hasOwn(content, 'getContent')) return
    if (isShared) content.arr = content.arr.map(clone)
    Object.assign(content, this.#listMethods)
  }

  #protectField<C extends Content>(content: C, field: keyof C, detach: false | ((value: unknown) => unknown)): void {
    if (Object.hasOwn(content, 'write') || !isObject(content[field])) return
    const original = { ...content, [field]: detach ? detach(content[field]) : content[field] }
    const isFormat = content instanceof Y.ContentFormat
    content.write = content.write.bind(original)
    Object.defineProperty(content, field, {
      get: () => (isFormat ? this.#intactCopyOf(original[field]) : this.copyOf(original[field])),
    })
  }

  #protectSubdoc(content: Y.ContentDoc): void {
    if (Object.hasOwn(content, 'write')) return
    this.#protectField(content, 'opts', clone)
    Object.defineProperty(content.doc, 'meta', { get: () => content.opts.meta ?? null })
  }
}

/**
 * Returns replacements for the methods of Yjs's ContentAny and ContentJSON that return or take values. With them,
 * callers get copies, and never the objects that the document holds.
 */
function listMethodsOf(values: Values): Partial<List> & ThisType<List> {
  const classOf = (content: List) => content.constructor as typeof Y.ContentAny
  return {
    // Yjs calls this even to read a single item, so the proxy copies each item only when it is read.
    getContent() {
      const { arr } = this
      return new Proxy([], { get: (_, key) => values.copyOf(Reflect.get(arr, key)), has: (_, key) => key in arr })
    },
    copy() {
      return new (classOf(this))([...this.getContent()])
    },
    splice(offset: number) {
      const right = classOf(this).prototype.splice.call(this, offset)
      values.protect(right, false)
      return right
    },
    mergeWith(right: List) {
      values.protect(right, true)
      return classOf(this).prototype.mergeWith.call(this, right)
    },
  }
}

const isObject = (value: unknown): value is object => typeof value === 'object' && value !== null

/** Returns a deep copy of a value, with only the properties that Yjs encodes. */
function clone(value: unknown): unknown {
  if (!isObject(value)) return value
  if (value instanceof Uint8Array) return new Uint8Array(value)
  if (Array.isArray(value)) return Array.from(value, clone)
  return Object.fromEntries(Object.entries(value).map(([key, part]) => [key, clone(part)]))
}

const cloneAsJSON = (value: unknown): unknown => JSON.parse(JSON.stringify(value))
