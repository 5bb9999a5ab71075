// Yjs keeps the very object, array or bytes that it is given, hands the same out, and encodes them as they are by then.
import { isDeepStrictEqual } from 'node:util'
import * as Y from 'yjs'

type Content = Y.Item['content']
type List = Y.ContentAny | Y.ContentJSON

/**
 * Keeps the plain values of a document apart from the application's code. The document has originals, which alone are encoded.
 * A reader gets a copy, and the same copy until `reset`, so it can change a value and set it again as in any Y.Doc.
 */
export class Values {
  #copies = new WeakMap<object, unknown>()
  readonly #listMethods = listMethodsOf(this)

  /** Forgets the copies, and so what was done to them. */
  reset(): void {
    this.#copies = new WeakMap()
  }

  copyOf(original: unknown): unknown {
    if (!isObject(original)) return original
    if (!this.#copies.has(original)) this.#copies.set(original, clone(original))
    return this.#copies.get(original)
  }

  /** Yjs itself reads a format's value, and writes it into the marks around an edit. So a copy that was changed is not used again. */
  #intactCopyOf(original: unknown): unknown {
    if (!isDeepStrictEqual(this.copyOf(original), original)) this.#copies.delete(original as object)
    return this.copyOf(original)
  }

  /** Protects what a document has beyond the clocks in `from`. With `areShared`, the application may still have those values. */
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

/** Returns the methods by which the items of a list's content would leave it, or enter it. */
function listMethodsOf(values: Values): Partial<List> & ThisType<List> {
  const classOf = (content: List) => content.constructor as typeof Y.ContentAny
  return {
    // Yjs calls this to read a single item, too. So an item is copied only when it is read.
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

/** Copies as much of a value as Yjs encodes. */
function clone(value: unknown): unknown {
  if (!isObject(value)) return value
  if (value instanceof Uint8Array) return new Uint8Array(value)
  if (Array.isArray(value)) return Array.from(value, clone)
  return Object.fromEntries(Object.entries(value).map(([key, part]) => [key, clone(part)]))
}

const cloneAsJSON = (value: unknown): unknown => JSON.parse(JSON.stringify(value))
