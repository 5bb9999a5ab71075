import { encodeDefined } from './json.js'
import { checkName, type Page, type PageItem, type Selection } from './protocol.js'
import { InvalidValueError, LimitError } from './refusals.js'

/** The declaration of a collection: the result of `list` or `map`. */
export class Collection<Kind extends 'list' | 'map' = 'list' | 'map', T = any> {
  /** Carries the type of the items for the compiler. The property does not exist at run time. */
  declare readonly item: T
  constructor(
    readonly kind: Kind,
    readonly holdsBytes: boolean,
  ) {}
}

/** Declares a list of JSON values. Its items are numbered from 1; it grows at its end, and shrinks at its start. */
export function list<T = any>(): Collection<'list', T> {
  return new Collection('list', false)
}
/** Declares a list of byte arrays. */
list.ofBytes = (): Collection<'list', Uint8Array> => new Collection('list', true)

/** Declares a map of JSON values. Its items are ordered by their keys, which have 1 to 1024 bytes of UTF-8. */
export function map<T = any>(): Collection<'map', T> {
  return new Collection('map', false)
}
/** Declares a map of byte arrays. */
map.ofBytes = (): Collection<'map', Uint8Array> => new Collection('map', true)

/** Selects items of a list. */
export interface Span {
  /** Selects only items whose number is higher than this. */
  after?: number | undefined
  /** Selects only items whose number is lower than this. */
  before?: number | undefined
  /**
   * The maximum number of items to return, from 1 to 1,000. The default is 1,000. Fewer are returned if they would
   * exceed 512 KiB.
   */
  limit?: number | undefined
  /** Returns the items in descending order of their numbers. */
  reverse?: boolean | undefined
}

/** Selects items of a map. */
export interface Range {
  /** Selects only items whose key begins with this prefix. */
  prefix?: string | undefined
  /** Selects only items whose key sorts after this one. */
  after?: string | undefined
  /**
   * The maximum number of items to return, from 1 to 1,000. The default is 1,000. Fewer are returned if they would
   * exceed 512 KiB.
   */
  limit?: number | undefined
}

/**
 * One page of a list's items. If `more` is true, get the next page by passing the last item's number to `read` as
 * `after`, or as `before` when reading in reverse.
 */
export interface ListPage<T> {
  items: { number: number; value: T }[]
  more: boolean
}
/**
 * One page of a map's items. If `more` is true, get the next page by passing the last item's key to `read` as `after`.
 */
export interface MapPage<T> {
  items: { key: string; value: T }[]
  more: boolean
}

export interface ListReader<T> {
  read(span?: Span): Promise<ListPage<T>>
  get(number: number): Promise<T | undefined>
  /** Resolves to the number of items. */
  size(): Promise<number>
  /** Resolves to the number of the last item that was appended, or to 0 if the list is new or was cleared. */
  last(): Promise<number>
}

/**
 * A list that a handler may change. Writes are committed with the transaction, whose later reads already see them. If
 * the node refuses a write, the whole request fails.
 */
export interface ListWriter<T> extends ListReader<T> {
  /** Adds an item to the end, and returns its number. */
  append(value: T): number
  /** Replaces an item. The request fails with `bad_key` if the list does not have it. */
  set(number: number, value: T): void
  /**
   * Removes the items with numbers up to `number`. One call removes at most 1,000 items, and stops once it has removed
   * 4 MiB.
   */
  trim(number: number): void
  /** Removes all items, however many there are. The next item gets the number 1. */
  clear(): void
}

export interface MapReader<T> {
  read(range?: Range): Promise<MapPage<T>>
  get(key: string): Promise<T | undefined>
  /** Resolves to the number of items. */
  size(): Promise<number>
}

/** A map that a handler may change. Writes are committed with the transaction, whose later reads already see them. */
export interface MapWriter<T> extends MapReader<T> {
  set(key: string, value: T): void
  delete(key: string): void
  /** Removes all items, however many there are. */
  clear(): void
}

export type Readers<C> = {
  readonly [Name in keyof C & string]: C[Name] extends Collection<'list', infer T>
    ? ListReader<T>
    : C[Name] extends Collection<'map', infer T>
      ? MapReader<T>
      : never
}
export type Writers<C> = {
  readonly [Name in keyof C & string]: C[Name] extends Collection<'list', infer T>
    ? ListWriter<T>
    : C[Name] extends Collection<'map', infer T>
      ? MapWriter<T>
      : never
}

/**
 * The interface through which a running handler or task reads and edits the session's lists and maps, which the node
 * stores.
 */
export interface Channel {
  /** Records a change to a list or a map, to be sent to the node. `text` is the change as JSON. */
  edit(text: string): void
  /** Reads the selected items from the node, and resolves to what `convert` returns for them. */
  read<T>(selection: Selection, convert: (page: Page) => T): Promise<T>
}

/** Gives `context` a property for each collection. `lists` has the number of the last item of each list. */
export function addCollections(
  context: object,
  collections: ReadonlyMap<string, Collection>,
  channel: Channel,
  lists: Record<string, number> = {},
): void {
  for (const [name, { kind, holdsBytes }] of collections) {
    const items = new Items({ [kind]: name }, holdsBytes, channel)
    Object.defineProperty(context, name, {
      value: kind === 'map' ? new ItemMap(items) : new ItemList(items, Object.hasOwn(lists, name) ? lists[name]! : 0),
    })
  }
}

/**
 * Returns a reader for the values that the task `name` has emitted. `options.key` selects one of several tasks with
 * that name.
 */
export function outputOf(channel: Channel, name: string, options?: { key?: string }): ListReader<any> {
  checkName('task', name)
  return new ItemList(new Items({ output: { name, key: String(options?.key ?? '') } }, false, channel), 0)
}

const maxPageItems = 1000

/** Encodes the reads and edits of one collection for the node. ItemList and ItemMap both build on it. */
class Items {
  constructor(
    private readonly target: Pick<Selection, 'list' | 'map' | 'output'>,
    private readonly holdsBytes: boolean,
    private readonly channel: Channel,
  ) {}

  edit(op: string, fields?: object): void {
    this.channel.edit(JSON.stringify({ op, ...this.target, ...fields }))
  }

  store(op: string, fields: object, value: unknown): void {
    const subject = `the item of ${this.target.list ?? this.target.map}`
    if (this.holdsBytes) {
      if (!(value instanceof Uint8Array)) throw new InvalidValueError(`${subject} is not a Uint8Array`)
      return this.edit(op, {
        ...fields,
        bytes: Buffer.from(value.buffer, value.byteOffset, value.length).toString('base64'),
      })
    }
    if (value instanceof Uint8Array)
      throw new InvalidValueError(`${subject} is not JSON: declare the collection with ofBytes()`)
    this.channel.edit(
      `${JSON.stringify({ op, ...this.target, ...fields }).slice(0, -1)},"value":${encodeDefined(value, subject)}}`,
    )
  }

  describe(field: 'count' | 'last'): Promise<number> {
    return this.channel.read(this.target, page => page[field] ?? 0)
  }

  get(fields: Selection): Promise<any> {
    return this.#select(fields, ({ items }) => items?.[0] && this.#decode(items[0]))
  }

  read(fields: Selection, limit = maxPageItems): Promise<{ items: any[]; more: boolean }> {
    if (!(checkInteger('limit', limit) > 0)) throw new LimitError('limit must be positive')
    return this.#select({ ...fields, limit: Math.min(limit, maxPageItems) }, ({ items = [], more = false }) => ({
      items: items.map(item =>
        this.target.map
          ? { key: item.key, value: this.#decode(item) }
          : { number: item.number, value: this.#decode(item) },
      ),
      more,
    }))
  }

  #select<T>(fields: Selection, convert: (page: Page) => T): Promise<T> {
    return this.channel.read({ ...this.target, ...fields, ...(this.holdsBytes && { bytes: true }) }, convert)
  }

  // Bytes are copied out of the Buffer, because small Buffers share their memory with other data.
  #decode(item: PageItem): unknown {
    return this.holdsBytes ? new Uint8Array(Buffer.from(item.bytes!, 'base64')) : item.value
  }
}

class ItemList implements ListWriter<unknown> {
  readonly #items: Items
  #last: number

  constructor(items: Items, last: number) {
    this.#items = items
    this.#last = last
  }

  read({ after, before, limit, reverse }: Span = {}) {
    const bound = (noun: string, n: number | undefined) => (n == null ? undefined : checkInteger(noun, n))
    return this.#items.read(
      { after: bound('after', after), before: bound('before', before), reverse: reverse ? true : undefined },
      limit,
    )
  }

  get(number: number) {
    return this.#items.get({ number: checkInteger('number', number) })
  }
  size() {
    return this.#items.describe('count')
  }
  last() {
    return this.#items.describe('last')
  }
  set(number: number, value: unknown) {
    this.#items.store('set', { number: checkInteger('number', number) }, value)
  }

  append(value: unknown): number {
    this.#items.store('append', {}, value)
    return ++this.#last
  }

  trim(number: number): void {
    this.#items.edit('trim', { number: checkInteger('number', number) })
  }

  clear(): void {
    this.#items.edit('clear')
    this.#last = 0
  }
}

class ItemMap implements MapWriter<unknown> {
  readonly #items: Items

  constructor(items: Items) {
    this.#items = items
  }

  read({ prefix, after, limit }: Range = {}) {
    return this.#items.read(
      { prefix: prefix ? checkKey(prefix) : undefined, after: after ? checkKey(after) : undefined },
      limit,
    )
  }

  get(key: string) {
    return this.#items.get({ key: checkKey(key) })
  }
  size() {
    return this.#items.describe('count')
  }
  set(key: string, value: unknown) {
    this.#items.store('set', { key: checkKey(key) }, value)
  }
  delete(key: string) {
    this.#items.edit('delete', { key: checkKey(key) })
  }
  clear() {
    this.#items.edit('clear')
  }
}

/**
 * Throws unless `n` is an integer. Returns `n`, or 0 if it is negative, since item numbers start at 1. `noun` names the
 * argument in the error message.
 */
function checkInteger(noun: string, n: number): number {
  if (!Number.isSafeInteger(n)) throw new InvalidValueError(`${noun} must be an integer, not ${n}`)
  return Math.max(n, 0)
}

function checkKey(key: string): string {
  if (typeof key !== 'string' || key === '' || Buffer.byteLength(key) > 1024 || /\p{Surrogate}/u.test(key)) {
    throw new InvalidValueError('a key is a string of 1 to 1024 bytes of UTF-8')
  }
  return key
}
