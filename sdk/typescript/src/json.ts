/**
 * Returns the JSON text of a value, or undefined for undefined. It throws a TypeError that names `subject`
 * if JSON would lose the value: NaN, an infinity, a BigInt, a Map, a Set, a Promise or a cycle.
 */
export function encode(value: unknown, subject: string): string | undefined {
  try {
    const text: string | undefined = JSON.stringify(value)
    // A replacer is slow. Lost values appear as null or {}, so other texts need no check.
    if (text !== undefined && (text.includes('null') || text.includes('{}'))) JSON.stringify(value, rejectLoss)
    return text
  } catch (cause) {
    throw new TypeError(`${subject} is not JSON: ${cause instanceof Error ? cause.message : cause}`, { cause })
  }
}

function rejectLoss(_key: string, value: unknown): unknown {
  if (typeof value === 'number' && !Number.isFinite(value)) throw new TypeError(`it contains ${value}`)
  if (value instanceof Map || value instanceof Set || value instanceof Promise) throw new TypeError(`it contains a ${value.constructor.name}`)
  return value
}

export function decode(text: string | undefined): unknown {
  return text === undefined ? undefined : JSON.parse(text)
}
