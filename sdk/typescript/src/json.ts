// The node closes the connection if it cannot parse a message, which happens at 10,000 levels.
const maxDepth = 1000

/**
 * Returns the JSON text of a value, or undefined for undefined. It throws a TypeError that names `subject`
 * if JSON would lose the value: NaN, an infinity, a BigInt, a Map, a Set, a Promise or a cycle;
 * or if the value is nested more than 1,000 levels deep.
 */
export function encode(value: unknown, subject: string): string | undefined {
  try {
    const text: string | undefined = JSON.stringify(value)
    // A replacer is slow. Lost values appear as null or {}, so other texts need no check.
    if (text !== undefined && (text.includes('null') || text.includes('{}'))) JSON.stringify(value, rejectLoss)
    if (text !== undefined && text.length > 2 * maxDepth) checkDepth(text)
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

function checkDepth(text: string): void {
  let depth = 0, inString = false
  for (let i = 0; i < text.length; i++) {
    const c = text[i]
    if (c === '"') inString = !inString
    else if (inString) i += c === '\\' ? 1 : 0
    else if (c === ']' || c === '}') depth--
    else if ((c === '[' || c === '{') && ++depth > maxDepth) throw new RangeError(`it is nested more than ${maxDepth} levels deep`)
  }
}

export function decode(text: string | undefined): unknown {
  return text === undefined ? undefined : JSON.parse(text)
}
