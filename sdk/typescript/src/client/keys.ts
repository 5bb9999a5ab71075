import { toText } from './bytes.js'
import { hasCode } from './errors.js'
import { type Operation, pathSegment, type RequestOptions, Session, type WriteOptions } from './session.js'
import type { AnyType } from './types.js'
import { encodeJSON, packFields, unpackValue } from './values.js'

/**
 * A session's built-in key-value store, which needs no handler. In a session that an app serves, the methods need the
 * permission `internal`, and cannot access the app's state. Values are JSON. The methods fail as `Session.call` does.
 */
export class Keys<T extends AnyType = AnyType> {
  constructor(private readonly session: Session<T>) {}

  /** Returns the value of a key, or undefined. */
  async get<Value = unknown>(key: string, options: RequestOptions = {}): Promise<Value | undefined> {
    const operation = { ...keyOperation('get', key, [], 'GET'), writes: false, decode: unpackValue }
    try {
      return await Session.run(this.session, operation, options)
    } catch (error) {
      if (hasCode(error, 'key_not_found')) return undefined
      throw error
    }
  }

  async put(key: string, value: unknown, options: WriteOptions = {}): Promise<void> {
    const json = encodeJSON(value ?? null)
    await Session.run(this.session, keyOperation('put', key, [json], 'PUT', '', json), options)
  }

  /** Deletes a key, and returns whether it existed. */
  async delete(key: string, options: WriteOptions = {}): Promise<boolean> {
    return Session.run(this.session, { ...keyOperation('delete', key, [], 'DELETE'), decode: isTrue }, options)
  }

  /**
   * Adds an integer to a key, which starts at 0, and returns the sum. The sum is a bigint if a number cannot hold it
   * exactly.
   */
  async incr(key: string, by = 1, options: WriteOptions = {}): Promise<number> {
    if (Math.abs(by) > Number.MAX_SAFE_INTEGER)
      throw new TypeError(`${by} may have been rounded: add at most 2 ** 53 - 1 at a time`)
    const operation = keyOperation('incr', key, [String(by)], 'POST', '/incr', encodeJSON({ by }))
    return Session.run(this.session, operation, options)
  }

  /** Sets a key if its value is `old`, and returns whether it did. If `old` is undefined, the key must not exist. */
  async cas(key: string, old: unknown, value: unknown, options: WriteOptions = {}): Promise<boolean> {
    value ??= null
    const fields = [old === undefined ? '0' : '1', encodeJSON(old), encodeJSON(value)]
    const operation = keyOperation('cas', key, fields, 'POST', '/cas', encodeJSON({ old, value }))
    return Session.run(this.session, { ...operation, decode: isTrue }, options)
  }
}

function keyOperation(
  name: string,
  key: string,
  fields: (string | Uint8Array)[],
  verb: string,
  suffix = '',
  body?: Uint8Array,
): Operation {
  const route = { verb, path: `/keys/${pathSegment(key)}${suffix}`, body }
  return { writes: true, method: `kv.${name}`, payload: packFields(key, ...fields), route }
}

const isTrue = (reply: Uint8Array) => toText(reply) === '1'
