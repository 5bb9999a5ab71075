// The node closes the connection if it cannot parse a message, which happens at 10,000 levels.
const maxDepth = 1000

/**
 * Returns the JSON text of a value, or undefined for undefined. It throws a TypeError that names `subject` unless the value
 * would come back as it is. That holds for null, booleans, strings, finite numbers, and arrays and plain objects of those, up
 * to 1,000 levels deep. A property that is undefined is left out.
 */
export function encode(value: unknown, subject: string): string | undefined {
  const loss = value === undefined ? undefined : findLoss(value, 0)
  if (loss) throw new TypeError(`${subject} is not JSON: ${loss.path && loss.what ? `at ${loss.path} ` : ''}${loss.what ? `it contains ${loss.what}` : tooDeep}`)
  return JSON.stringify(value)
}

const tooDeep = `it is circular, or nested more than ${maxDepth} levels deep`

/** A part of a value that JSON would change. `what` is empty if the value is too deep. */
interface Loss { what: string; path: string }

function findLoss(value: unknown, depth: number): Loss | undefined {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null || Number.isFinite(value)) return undefined
  if (typeof value !== 'object' || !isPlain(value)) return { what: describe(value), path: '' }
  if (depth === maxDepth) return { what: '', path: '' }
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) {
      const loss = findLoss(value[i], depth + 1)
      if (loss) return { ...loss, path: `[${i}]${loss.path}` }
    }
    return undefined
  }
  for (const key in value) {
    const property = (value as Record<string, unknown>)[key], loss = property === undefined ? undefined : findLoss(property, depth + 1)
    if (loss) return { ...loss, path: `.${key}${loss.path}` }
  }
}

// Also accepts the objects and arrays of other realms, in which some test runners execute their tests.
function isPlain(value: object): boolean {
  const prototype = Object.getPrototypeOf(value)
  return Array.isArray(value) ? Array.isArray(prototype) : prototype === Object.prototype || prototype === null || Object.getPrototypeOf(prototype) === null
}

function describe(value: unknown): string {
  if (typeof value === 'number' || value === undefined) return String(value)
  if (typeof value !== 'object') return typeof value === 'bigint' ? 'a BigInt' : `a ${typeof value}`
  const name = value!.constructor?.name || 'class'
  const advice = value instanceof Date ? 'its getTime() or toISOString()'
    : ArrayBuffer.isView(value) || value instanceof ArrayBuffer ? 'base64, or a collection of bytes: see list.ofBytes()'
    : value instanceof Promise ? 'await' : 'a plain object or an array'
  return `${/^[AEIO]/.test(name) ? 'an' : 'a'} ${name}; use ${advice}`
}

export function decode(text: string | undefined): unknown {
  return text === undefined ? undefined : JSON.parse(text)
}
