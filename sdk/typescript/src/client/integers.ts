// Handlers in Go and Python have integers that a number cannot hold.

const stringOrNumber = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g

/** Is JSON.parse, but an integer that JavaScript would write with other digits becomes a bigint. */
export function parseExactly(text: string): any {
  const value = JSON.parse(text)
  if (!/(^|[^\d."])\d{16}/.test(text)) return value
  const mark = `bigint${Math.random()}:`
  const marked = text.replace(stringOrNumber, token =>
    /^-?\d{16,}$/.test(token) && String(Number(token)) !== token ? `"${mark}${token}"` : token,
  )
  return marked === text
    ? value
    : JSON.parse(marked, (_, part) =>
        typeof part === 'string' && part.startsWith(mark) ? BigInt(part.slice(mark.length)) : part,
      )
}

/** Returns a text by which results of `parseExactly` can be compared. */
export function fingerprint(value: unknown): string | undefined {
  return JSON.stringify(value, (_, part) => (typeof part === 'bigint' ? { bigint: String(part) } : part))
}
