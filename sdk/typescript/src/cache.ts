import { encodeParsed } from './json.js'

/** The state of a session: the JSON text of each key. A State is immutable, so several handler runs can share one. */
export type State = ReadonlyMap<string, string>

/**
 * The state keys that a handler has changed, each with its new value as JSON text, or with undefined if the key was
 * deleted.
 */
export type Changes = ReadonlyMap<string, string | undefined>

/** Converts the `state` field of a `run` message to a State, by encoding each value as JSON text. */
export function toState(values: Record<string, unknown>): State {
  return new Map(Object.entries(values).map(([key, value]) => [key, encodeParsed(value)]))
}

/**
 * Returns a copy of `base` with `changes` applied. All other keys are kept, even those that the session type does not
 * declare.
 */
export function applyChanges(base: State, changes: Changes): State {
  const next = new Map(base)
  for (const [key, text] of changes) {
    if (text === undefined) next.delete(key)
    else next.set(key, text)
  }
  return next
}

interface Entry {
  version: string
  state: State
  bytes: number
}

// How many versions of one session's state are cached. Older versions are needed because the node may drop a handler's
// result, and then continues from an earlier version.
const versionsPerSession = 3

// The estimated bytes that a cache entry and a key take, in addition to their strings.
const entryOverhead = 400
const keyOverhead = 64

/** Caches the latest versions of the state of recently used sessions, up to `maxBytes` in total. */
export class StateCache {
  readonly #sessions = new Map<string, Entry[]>() // least recently added first; entries oldest first
  #bytes = 0

  constructor(readonly maxBytes: number) {}

  /**
   * An upper estimate of the cache's size. It assumes two bytes for each character, and that the cached versions of a
   * state share no strings.
   */
  get bytes(): number {
    return this.#bytes
  }

  get(session: string, version: string): State | undefined {
    return this.#sessions.get(session)?.findLast(entry => entry.version === version)?.state
  }

  set(session: string, version: string, state: State): void {
    let bytes = entryOverhead
    for (const [key, text] of state) bytes += keyOverhead + 2 * (key.length + text.length)
    if (bytes > this.maxBytes || this.get(session, version)) return

    const entries = this.#sessions.get(session) ?? []
    this.#sessions.delete(session)
    this.#sessions.set(session, entries)
    entries.push({ version, state, bytes })
    this.#bytes += bytes
    if (entries.length > versionsPerSession) this.#bytes -= entries.shift()!.bytes
    if (this.#bytes > this.maxBytes) this.#evict()
  }

  // Evicts the oldest entries until a tenth of the cache is free. Evicting one at a time would be slow, because each
  // new iteration of a Map must skip its deleted entries again.
  #evict(): void {
    for (const [session, entries] of this.#sessions) {
      while (entries.length > 0) {
        if (this.#bytes <= 0.9 * this.maxBytes) return
        this.#bytes -= entries.shift()!.bytes
      }
      this.#sessions.delete(session)
    }
  }
}
