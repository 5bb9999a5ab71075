// Formats numbers with their units.

export const count = n => n.toLocaleString('en')

/** Rounds to three digits, or to an integer if the number has more. */
export const round = n =>
  n.toLocaleString('en', n < 100 ? { maximumSignificantDigits: n < 1 ? 2 : 3 } : { maximumFractionDigits: 0 })

export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? '' : 's'}`

/** Formats value in the largest unit that is not above it. units holds [size, symbol], smallest first. */
function withUnit(value, units) {
  const [size, symbol] = units.findLast(([size]) => size <= value) ?? units[0]
  return `${round(value / size)} ${symbol}`
}

export const bytes = n =>
  withUnit(n, [
    [1, 'B'],
    [2 ** 10, 'KiB'],
    [2 ** 20, 'MiB'],
    [2 ** 30, 'GiB'],
  ])
export const duration = us =>
  withUnit(us, [
    [1, 'µs'],
    [1e3, 'ms'],
    [1e6, 's'],
    [60e6, 'min'],
    [3600e6, 'h'],
    [86400e6, 'days'],
  ]).replace(/^1 days$/, '1 day')

/** Turns a code, such as handler_error, into words. */
export const words = code => code.replaceAll('_', ' ')
