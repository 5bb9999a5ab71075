// Keeps invalid updates out of a document. Yjs alone would apply a part of such an update, and keep the rest pending.
import { createContext, Script } from 'node:vm'
import * as Y from 'yjs'
import { AppError } from '../index.js'
import { type DeleteSet, referencesOf, type Struct } from './encoding.js'

/**
 * How deeply values and types may be nested. Yjs recurses into them, and a page may have a smaller stack than the app.
 */
const depthMax = 200

/** The upper bound of a struct's clock, low enough that sums of clocks are safe integers. */
const clockMax = 2 ** 48

export interface Decoded {
  structs: Struct[]
  ds: DeleteSet
}

/**
 * Decodes and validates an update without applying it to `doc`. Throws `invalid_update` if it is malformed, or
 * `missing_updates` if it depends on changes that `doc` lacks.
 */
export function inspect(doc: Y.Doc, update: Uint8Array): Decoded {
  const { structs, ds } = decodeWhole(update)
  checkStructs(structs)
  const clockOf = simulate(doc, structs)
  for (const [client, ranges] of ds.clients)
    if (ranges.some(({ clock, len }) => clock + len > clockOf(client))) throw missing()
  return { structs, ds: Y.mergeDeleteSets([ds]) }
}

/**
 * Decodes a V1 update, and throws `invalid_update` if bytes are left over. Yjs 13.6.33 ignores trailing bytes, and
 * so would read many V2 updates as empty.
 */
function decodeWhole(update: Uint8Array): Decoded {
  let input!: Y.UpdateDecoderV1['restDecoder']
  class Decoder extends Y.UpdateDecoderV1 {
    constructor(bytes: typeof input) {
      super(bytes)
      input = bytes
    }
  }
  let cause: unknown
  try {
    const decoded = decodeStructs(update, Decoder)
    if (input.pos === update.length) return decoded
  } catch (error) {
    cause = error
  }
  throw invalid(
    'Yjs cannot read it as one update of the format V1; convert V2 with Y.convertUpdateFormatV2ToV1, and join updates with Y.mergeUpdates',
    cause,
  )
}

export function decodeStructs(update: Uint8Array, Decoder = Y.UpdateDecoderV1): Decoded {
  const { structs, ds } = Y.decodeUpdateV2(update, Decoder)
  return { structs: structs.filter((struct): struct is Struct => !(struct instanceof Y.Skip)), ds }
}

export function checkStructs(structs: readonly Struct[]): void {
  for (const struct of structs) {
    if (!(struct.length > 0 && struct.id.clock + struct.length < clockMax))
      throw invalid('a struct is empty or too long')
    if (struct instanceof Y.Item && isTooDeep(valueOf(struct.content), 0))
      throw invalid(`a value is nested more than ${depthMax} levels deep`)
  }
}

function valueOf(content: Y.Item['content']): unknown {
  return content instanceof Y.ContentAny || content instanceof Y.ContentJSON
    ? content.arr
    : content instanceof Y.ContentEmbed
      ? content.embed
      : content instanceof Y.ContentFormat
        ? content.value
        : content instanceof Y.ContentDoc
          ? content.opts
          : undefined
}

function isTooDeep(value: unknown, depth: number): boolean {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return false
  return depth > depthMax || Object.values(value).some(part => isTooDeep(part, depth + 1))
}

/**
 * Checks, without changing `doc`, that the structs can be inserted so that each comes after those that it refers to.
 * Returns a function that gives each client's clock after the insertion.
 */
function simulate(doc: Y.Doc, structs: Struct[]): (client: number) => number {
  const clocks = new Map<number, number>(),
    unplaced = new Map<number, Struct[]>()
  const clockOf = (client: number) => clocks.get(client) ?? Y.getState(doc.store, client)
  const isPlaced = (id: Y.ID) => id.clock < clockOf(id.client)
  for (const struct of structs.toReversed())
    unplaced.get(struct.id.client)?.push(struct) ?? unplaced.set(struct.id.client, [struct])

  // The Yjs clients whose next struct is waiting for a dependency in the depth-first search below. A dependency on a
  // missing struct of one of these clients means a cycle.
  const waiting = new Set<number>()
  for (const { id, length } of structs) {
    for (let goals = [Y.createID(id.client, id.clock + length - 1)], goal; (goal = goals.at(-1));) {
      if (isPlaced(goal)) {
        waiting.delete(goals.pop()!.client)
        continue
      }
      waiting.add(goal.client)
      const queue = unplaced.get(goal.client),
        next = queue?.at(-1)
      if (!next || next.id.clock > clockOf(goal.client)) throw missing()
      const needed = referencesOf(next).find(reference => !isPlaced(reference))
      if (needed && waiting.has(needed.client)) throw invalid('its structs refer to each other in a circle')
      if (needed) goals.push(needed)
      else clocks.set(goal.client, Math.max(clockOf(goal.client), queue!.pop()!.id.clock + next.length))
    }
  }
  return clockOf
}

/**
 * Applies an update that `inspect` has validated and decoded into `structs`. If this function throws, `doc` may be
 * partly changed, and must be discarded.
 */
export function apply(doc: Y.Doc, update: Uint8Array, structs: Struct[]): void {
  Y.applyUpdate(doc, update)
  checkApplied(doc, structs)
}

/**
 * Runs the checks that are only possible after an update was applied: Yjs has integrated all of it, and no shared type
 * is nested too deeply.
 */
export function checkApplied(doc: Y.Doc, structs: readonly Struct[]): void {
  if (doc.store.pendingStructs || doc.store.pendingDs) throw invalid('a part of it has no place in the document')
  for (const struct of structs) {
    if (!(struct instanceof Y.Item && struct.content instanceof Y.ContentType)) continue
    let item: Struct | null = Y.getItem(doc.store, struct.id)
    for (let depth = 0; item instanceof Y.Item; item = (item.parent as Y.AbstractType<unknown>)._item) {
      if (++depth > depthMax) throw invalid(`a type is nested more than ${depthMax} levels deep`)
    }
  }
}

const invalid = (why: string, cause?: unknown) =>
  new AppError('invalid_update', `the update is invalid: ${why}`, { cause, permanent: true })
const missing = () =>
  new AppError('missing_updates', 'the update builds on changes that the document lacks: send those too')

const sandbox: { work?: (() => unknown) | undefined } = createContext({}),
  callWork = new Script('work()')

/**
 * Returns the time limit for processing an update, or undefined for no limit. Node.js starts a thread to enforce a
 * limit, which is not worthwhile for a tiny update such as a key press.
 */
export function timeLimitMs(update: Uint8Array): number | undefined {
  return update.length <= 64 ? undefined : Math.ceil(1000 + (400 * update.length) / 2 ** 20)
}

/**
 * Runs `work`, which synchronously decodes or applies an untrusted update. Interrupts it with `update_too_slow` after
 * `timeoutMs`, unless that is undefined. Any exception other than an AppError is rethrown as `invalid_update`.
 */
export function confine<T>(timeoutMs: number | undefined, work: () => T): T {
  try {
    sandbox.work = work
    return timeoutMs === undefined ? work() : callWork.runInContext(sandbox, { timeout: timeoutMs })
  } catch (thrown) {
    if (thrown instanceof AppError) throw thrown
    if ((thrown as { code?: string }).code !== 'ERR_SCRIPT_EXECUTION_TIMEOUT')
      throw invalid('Yjs cannot read it', thrown)
    throw new AppError(
      'update_too_slow',
      `the update takes more than ${timeoutMs} ms: make the change in smaller steps`,
    )
  } finally {
    sandbox.work = undefined
  }
}
