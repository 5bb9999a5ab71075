// Parses JSON without rounding integers. Handlers in Go and Python can send integers that are too large for a
// JavaScript number.

const stringOrNumber = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g

/** Like JSON.parse, but returns a bigint for each integer whose digits would change if it were parsed as a number. */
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

/** Serializes a result of `parseExactly`, bigints included, so that two results can be compared as strings. */
export function fingerprint(value: unknown): string | undefined {
  return JSON.stringify(value, (_, part) => (typeof part === 'bigint' ? { bigint: String(part) } : part))
}
