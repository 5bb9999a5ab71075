// The load of the tests: it runs in a page and in Node.js alike. It calls without pause, and checks each reply and
// each push. A viewer, with a ticket that only listens, gets the pushes too.

/** The WebSockets that are open. */
const sockets = new Set()
globalThis.WebSocket = class extends WebSocket {
  constructor(...args) {
    super(...args)
    this.addEventListener('open', () => sockets.add(this))
  }
}

function openURLs() {
  for (const socket of sockets) if (socket.readyState !== WebSocket.OPEN) sockets.delete(socket)
  return [...sockets].map(socket => socket.url)
}

export async function start(baton, options, id, ticket) {
  const client = baton.connect({ timeoutMs: Infinity, ...options }) // some outages outlast the default
  const session = ticket ? client.resume(ticket) : await client.create({ id })
  const leave = await session.join()
  const viewer = client.resume(await baton.narrow(session.ticket, 'listen'))
  const load = {
    session,
    keys: new baton.Keys(session),
    leave,
    calls: 0,
    last: 0,
    pushes: 0,
    heard: 0,
    wrong: [],
    gap: 0,
    halt: false,
    over: new AbortController(),
  }
  session.watch(state => {
    if (state.is === 'ended') load.wrong.push('ended: ' + state.error.message)
  })

  const { lastPush: after } = await viewer.snapshot('echo')
  const follow = async (handle, counter) => {
    load[counter] = parseInt(after)
    for await (const event of handle.pushes({ after, signal: load.over.signal })) {
      if (event.value !== ++load[counter])
        load.wrong.push(`${counter}: ${JSON.stringify(event)} came in place of ${load[counter]}`)
    }
  }
  const call = async () => {
    for (let at = performance.now(); !load.halt;) {
      const n = await load.keys.incr('calls')
      if (load.last && n !== load.last + 1) load.wrong.push(`reply ${n} came after ${load.last}`)
      load.last = n
      load.calls++
      if (n % 10 === 0) await session.call('kv.push', n / 10)
      load.gap = Math.max(load.gap, performance.now() - at)
      at = performance.now()
    }
  }
  const note = e => {
    load.wrong.push(String(e))
  }
  globalThis.addEventListener?.('unhandledrejection', e => note('unhandled: ' + e.reason))
  follow(session, 'pushes').catch(note)
  follow(viewer, 'heard').catch(note)
  load.done = call().catch(note)
  return load
}

/** Returns what a load has seen, as data. `port` is that of the node with its WebSocket. */
export function report(load, reset) {
  const {
      calls,
      last,
      pushes,
      wrong,
      gap,
      session: { id, state },
    } = load,
    urls = openURLs()
  if (urls.length > 1) wrong.push(`several WebSockets are open: ${urls}`)
  if (reset) load.gap = 0
  return {
    calls,
    last,
    pushes,
    wrong,
    gap,
    id,
    node: state.node,
    is: state.is,
    error: String(state.error ?? ''),
    port: urls[0] && Number(new URL(urls[0]).port),
  }
}

/** Ends a load and returns its report, with the count that the session holds. */
export async function stop(load) {
  load.halt = true
  await load.done
  const held = await load.keys.get('calls'),
    all = Math.floor(held / 10)
  while (load.wrong.length === 0 && (load.pushes < all || load.heard < all))
    await new Promise(done => setTimeout(done, 20))
  if (held !== load.last) load.wrong.push(`the session counts ${held} calls, the client ${load.last}`)
  const last = report(load)
  load.over.abort()
  await load.leave()
  return last
}
