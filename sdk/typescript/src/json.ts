import { parseExactly } from './client/integers.js'
import { InvalidValueError } from './refusals.js'

// How deeply a value may be nested. At 10,000 levels the node could not parse the message, and would close the
// connection.
const maxDepth = 1000

/**
 * Returns the JSON text of a value, or undefined for undefined. It throws a TypeError that names `subject` unless the
 * value would survive a round trip through JSON unchanged. That holds for null, booleans, strings, finite numbers, and
 * arrays and plain objects of those, up to 1,000 levels deep. A property that is undefined is left out.
 */
export function encode(value: unknown, subject: string): string | undefined {
  return encodeChecked(value, subject, true)
}

/**
 * Returns the JSON text of a value as `encode` does, but also accepts objects without a prototype. Use it for values
 * that go to clients, and that no handler reads back.
 */
export function encodeForClients(value: unknown, subject: string): string | undefined {
  return encodeChecked(value, subject, false)
}

function encodeChecked(value: unknown, subject: string, isStored: boolean): string | undefined {
  if (value === undefined) return undefined
  hasNegativeZero = false
  const loss = findLoss(value, 0, isStored)
  if (loss) {
    const place = loss.path && loss.what ? `at ${loss.path} ` : ''
    const reason = loss.what ? `it contains ${loss.what}` : tooDeep
    throw new InvalidValueError(`${subject} is not JSON: ${place}${reason}`, `${subject} is not JSON: ${reason}`)
  }
  return hasNegativeZero ? stringifyExactly(value) : JSON.stringify(value)
}

/**
 * Returns the JSON text of a value. Throws a TypeError that names `subject` if the value is undefined, or if JSON
 * cannot represent it exactly.
 */
export function encodeDefined(value: unknown, subject: string): string {
  if (value === undefined) throw new InvalidValueError(`${subject} is not JSON: it is undefined; use null`)
  return encode(value, subject)!
}

/** Returns the JSON text of a result of `parseExactly`, which may contain a bigint. */
export function encodeParsed(value: unknown): string {
  hasNegativeZero = false
  const loss = findLoss(value, 0, false)
  return hasNegativeZero || loss ? stringifyExactly(value) : JSON.stringify(value)
}

// Whether the value being encoded contains -0. findLoss sets it as a side effect, which saves a second walk over the
// value.
let hasNegativeZero = false

/** Like JSON.stringify, but preserves -0, and writes a bigint as an integer. */
function stringifyExactly(value: unknown): string {
  if (typeof value === 'bigint') return String(value)
  if (Array.isArray(value)) return `[${value.map(stringifyExactly)}]`
  if (typeof value !== 'object' || value === null) return Object.is(value, -0) ? '-0.0' : JSON.stringify(value)
  const members = Object.entries(value).filter(([, member]) => member !== undefined)
  return `{${members.map(([key, member]) => `${JSON.stringify(key)}:${stringifyExactly(member)}`)}}`
}

// An object without a prototype cannot be stored: once parsed again, it would inherit keys such as `constructor`.
const bareObject = 'an object without a prototype; use a collection of the kind map, or copy it with { ...object }'
const tooDeep = `it is circular, or nested more than ${maxDepth} levels deep`

/**
 * Describes a part of a value that would not survive a round trip through JSON. `path` says where the part is. `what`
 * describes it for an error message, or is '' if the value is circular or nested too deeply.
 */
interface Loss {
  what: string
  path: string
}

function findLoss(value: unknown, depth: number, isStored: boolean): Loss | undefined {
  if (value === 0 && 1 / value < 0) hasNegativeZero = true
  if (typeof value === 'string' || typeof value === 'boolean' || value === null || Number.isFinite(value))
    return undefined
  if (typeof value !== 'object' || !isPlain(value)) return { what: describe(value), path: '' }
  if (depth === maxDepth) return { what: '', path: '' }
  if (typeof (value as { toJSON?: unknown }).toJSON === 'function')
    return { what: 'a method toJSON; use its result', path: '' }
  if (isStored && Object.getPrototypeOf(value) === null) return { what: bareObject, path: '' }
  if (hasSymbolKey(value)) return { what: 'a property whose key is a symbol; use a string', path: '' }
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) {
      const loss = findLoss(value[i], depth + 1, isStored)
      if (loss) return { ...loss, path: `[${i}]${loss.path}` }
    }
    return Object.values(value).length > value.length
      ? { what: 'an array with named properties; copy it with [...array]', path: '' }
      : undefined
  }
  for (const key in value) {
    const property = (value as Record<string, unknown>)[key],
      loss = property === undefined ? undefined : findLoss(property, depth + 1, isStored)
    if (loss) return { ...loss, path: `.${key}${loss.path}` }
  }
}

// Reports whether a value is a plain object or array, even one from another realm, as some test runners create.
function isPlain(value: object): boolean {
  const prototype = Object.getPrototypeOf(value)
  if (Array.isArray(value)) return Array.isArray(prototype)
  return (
    prototype === Object.prototype ||
    prototype === null ||
    (Object.getPrototypeOf(prototype) === null && Object.hasOwn(prototype, 'hasOwnProperty'))
  )
}

function hasSymbolKey(value: object): boolean {
  const symbols = Object.getOwnPropertySymbols(value)
  return symbols.length > 0 && symbols.some(symbol => Object.prototype.propertyIsEnumerable.call(value, symbol))
}

function describe(value: unknown): string {
  if (typeof value === 'number' || value === undefined) return String(value)
  if (typeof value !== 'object') return typeof value === 'bigint' ? 'a BigInt; use a string' : `a ${typeof value}`
  const name = value!.constructor?.name || 'class'
  const advice =
    value instanceof Date
      ? 'its getTime() or toISOString()'
      : ArrayBuffer.isView(value) || value instanceof ArrayBuffer
        ? 'base64, or a collection of bytes: see list.ofBytes()'
        : value instanceof Promise
          ? 'await'
          : 'a plain object or an array'
  return `${/^[AEIO]/.test(name) ? 'an' : 'a'} ${name}; use ${advice}`
}

/**
 * Parses a stored value. An integer that a number cannot hold exactly, as a handler in Go or Python may store, becomes
 * a bigint.
 */
export function decode(text: string | undefined): unknown {
  return text === undefined ? undefined : parseExactly(text)
}

/**
 * Returns the JSON text of `fields` with one more property, `name`, whose value `text` is already JSON. `fields` must
 * have at least one property. If `text` is undefined, nothing is added.
 */
export function withMember(fields: object, name: string, text: string | undefined): string {
  return text === undefined ? JSON.stringify(fields) : `${JSON.stringify(fields).slice(0, -1)},"${name}":${text}}`
}
