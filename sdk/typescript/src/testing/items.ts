import { BatonError } from '../client.js'
import type { Page, PageItem, Selection } from '../protocol.js'

// The limits of a page, and of one trim.
const maxItems = 1000
const maxPageBytes = 512 << 10

/** Returns the name of the list with a task's output. */
export const outputList = (name: string, key = ''): string => `output:${name}/${key}`

interface Stored {
  items: Map<number | string, PageItem>
  last: number
}

/** The collections of a session in memory. It applies edits and serves reads as a node does. */
export class TestItems {
  readonly #collections: Map<string, Stored>
  readonly #own = new Set<string>() // the collections that no other TestItems shares

  /** Begins as a copy of `base`, which must not change afterwards. */
  constructor(base?: TestItems) {
    this.#collections = new Map(base && base.#collections)
  }

  /** The number of the last item of each list. */
  get lists(): Record<string, number> {
    return Object.fromEntries([...this.#collections].map(([name, { last }]) => [name, last]))
  }

  get isEmpty(): boolean {
    return this.#collections.size === 0
  }

  apply(edits: readonly string[]): void {
    for (const { op, list, map, number, key, ...value } of edits.map(text => JSON.parse(text))) {
      const stored = this.#edit(list ?? map),
        { items } = stored
      if (op === 'append') items.set(++stored.last, { number: stored.last, ...value })
      else if (op === 'set' && list && !items.has(number))
        throw new BatonError('bad_key', `the list "${list}" has no item ${number}`)
      else if (op === 'set') items.set(number ?? key, list ? { number, ...value } : { key, ...value })
      else if (op === 'delete') items.delete(key)
      else if (op === 'clear') Object.assign(stored, { items: new Map(), last: 0 })
      else for (const n of [...items.keys()].slice(0, maxItems)) if (n <= number) items.delete(n)
    }
  }

  /** Returns all items of a collection, in order. */
  all(name: string): PageItem[] {
    const items = [...(this.#collections.get(name)?.items.values() ?? [])]
    return items[0]?.key === undefined ? items : items.sort((a, b) => compareKeys(a.key!, b.key!))
  }

  read({
    output,
    list = output && outputList(output.name, output.key),
    map,
    number,
    key,
    prefix = '',
    after,
    before = Infinity,
    reverse,
    limit,
  }: Selection): Page {
    const name = (list ?? map)!,
      stored = this.#collections.get(name)
    if (number !== undefined || key !== undefined) {
      const item = stored?.items.get((number ?? key)!)
      return { items: item ? [structuredClone(item)] : [] }
    }
    if (!limit) return { count: stored?.items.size ?? 0, last: stored?.last ?? 0 }
    const selected = this.all(name).filter(item =>
      list
        ? item.number! > Number(after ?? 0) && item.number! < before
        : item.key!.startsWith(prefix) && compareKeys(item.key!, String(after ?? '')) > 0,
    )
    const items: PageItem[] = []
    let bytes = 0
    for (const item of reverse ? selected.reverse() : selected) {
      bytes += Buffer.byteLength(item.key ?? `a${item.number}`)
      bytes +=
        item.bytes === undefined
          ? Buffer.byteLength(JSON.stringify(item.value))
          : Buffer.byteLength(item.bytes, 'base64')
      if (items.length > 0 && (items.length >= limit || bytes > maxPageBytes)) break
      items.push(structuredClone(item))
    }
    return { items, more: items.length < selected.length }
  }

  #edit(name: string): Stored {
    if (!this.#own.has(name)) {
      const shared = this.#collections.get(name)
      this.#collections.set(name, { items: new Map(shared?.items), last: shared?.last ?? 0 })
      this.#own.add(name)
    }
    return this.#collections.get(name)!
  }
}

function compareKeys(a: string, b: string): number {
  return Buffer.compare(Buffer.from(a), Buffer.from(b))
}
