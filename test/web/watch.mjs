// What the tests see of their clients, and how they print it.
const begun = performance.now()

export const say = (...what) => console.log(((performance.now() - begun) / 1000).toFixed(1).padStart(6) + ' s', ...what)
export const ms = n => n.toFixed(0)
export const sleep = ms => new Promise(done => setTimeout(done, ms))

/** The clients that calling waits for. */
export const silent = []

/** Waits until all clients have replies again, and returns their reports. */
export async function calling(clients) {
  const before = await Promise.all(clients.map(c => c.report()))
  for (;;) {
    await sleep(20)
    const now = await Promise.all(clients.map(c => c.report()))
    for (const [i, r] of now.entries())
      if (r.wrong.length) throw new Error(`${clients[i].name}:\n${r.wrong.join('\n')}`)
    silent.splice(
      0,
      Infinity,
      ...now.flatMap((r, i) =>
        r.calls > before[i].calls + 10 ? [] : `${clients[i].name}, ${r.is} on ${r.node} ${r.error}`,
      ),
    )
    if (!silent.length) return now
  }
}

/** Returns a client's next report that names its owner and its own node. */
export async function served(client) {
  for (; ; await sleep(20)) {
    const report = await client.report()
    if ((report.node && report.port) || report.wrong.length) return report
  }
}

/** Does something to clients that call, and returns the longest time in ms that one of them had no reply. */
export async function gap(clients, act) {
  await Promise.all(clients.map(c => c.report(true)))
  await act()
  return Math.max(...(await calling(clients)).map(r => r.gap))
}

export function table(head, lines) {
  const all = [head, head.map(() => ''), ...lines].map(line => line.map(String))
  const widths = head.map((_, i) => Math.max(...all.map(line => line[i].length)))
  for (const [i, line] of all.entries())
    console.log('| ' + line.map((cell, k) => cell.padEnd(widths[k], i === 1 ? '-' : ' ')).join(' | ') + ' |')
  console.log()
}
