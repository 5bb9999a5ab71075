// The page of streams.mjs.
import { connect } from '/baton.js'

const seen = { sent: 0, received: 0, faults: [] }
let session, socket, timer

globalThis.WebSocket = class extends WebSocket {
  constructor(url, protocol) {
    super(url, protocol)
    this.addEventListener('open', () => (seen.port = Number(new URL(url).port)))
  }
}

export const report = () => ({ ...seen, owner: session?.state.node })

/** Sends a number every 10 ms, and checks the answers. */
export async function count(nodes, ticket) {
  session = connect({ nodes }).resume(ticket)
  socket = session.webSocket('count')
  socket.onmessage = ({ data }) => {
    const { n, version } = JSON.parse(data)
    if (n !== ++seen.received) seen.faults.push(`answer ${seen.received} is ${n}`)
    seen.version = version
  }
  socket.onerror = ({ error }) => seen.faults.push(`${error.code}: ${error.message}`)
  socket.onclose = ({ code, reason, wasClean }) => (seen.close = { code, reason, wasClean })
  await new Promise((resolve, reject) => {
    socket.onopen = resolve
    socket.addEventListener('error', ({ error }) => reject(error))
  })
  timer = setInterval(() => {
    if (socket.readyState !== WebSocket.OPEN) seen.faults[0] ??= `readyState is ${socket.readyState}`
    socket.send(++seen.sent)
  }, 10)
}

/** Waits for the last answer, closes the stream, and returns the report. */
export async function finish() {
  const next = type => new Promise(resolve => socket.addEventListener(type, resolve, { once: true }))
  const closed = next('close')
  clearInterval(timer)
  while (seen.received < seen.sent && !seen.close) await Promise.race([next('message'), closed])
  socket.close(4000, 'enough')
  await closed
  return report()
}

/** Has `count` messages answered as fast as possible. Queries to another session count the round trips meanwhile. */
export async function race(nodes, tickets, count) {
  const client = connect({ nodes })
  const stream = client.resume(tickets[0]).stream('count')
  const clock = client.resume(tickets[1])
  await Promise.all([stream.opened, clock.query('state')])
  const began = performance.now()
  let received = 0
  let roundTrips = 0
  let ms

  async function send() {
    for (let n = 1; n <= count; n++) await stream.send(n)
    stream.end()
  }
  async function receive() {
    for await (const { n } of stream) if (n !== ++received) throw new Error(`answer ${received} is ${n}`)
    if (received !== count) throw new Error(`${received} answers of ${count}`)
    ms = performance.now() - began
  }
  async function countRoundTrips() {
    for (; ms === undefined; roundTrips++) await clock.query('state')
  }
  await Promise.all([send(), receive(), countRoundTrips()])
  return { roundTrips, ms }
}
