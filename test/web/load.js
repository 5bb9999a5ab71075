// The load of the tests: it runs in a page and in Node.js alike. It calls without pause,
// and checks each reply and each push. A listener receives the pushes too.
export async function start(baton, kv, nodes, options, ticket) {
  options = { timeout: Infinity, ...options } // some outages outlast the default
  const s = ticket ? await baton.resume(nodes, ticket, options) : await baton.open(nodes, options)
  const listener = await baton.listen(nodes, s.ticket, options)
  const load = { session: s, listener, calls: 0, last: 0, pushes: 0, heard: 0, wrong: [], gap: 0, halt: false }
  s.onstate = st => { if (st.is === 'ended') load.wrong.push('ended: ' + st.error.message) }
  const receive = async () => {
    for await (const p of s) {
      const n = Number(p)
      if (p.missed || load.pushes && n !== load.pushes + 1) load.wrong.push(`push ${n} came after ${load.pushes}, ${p.missed} missed`)
      load.pushes = n
    }
  }
  // A listener may miss pushes that all clients have received while it was away.
  const hear = async () => {
    for await (const p of listener) {
      const n = Number(p)
      if (load.heard && n !== load.heard + p.missed + 1) load.wrong.push(`the listener got push ${n} after ${load.heard}, ${p.missed} missed`)
      load.heard = n
    }
  }
  const call = async () => {
    for (let at = performance.now(); !load.halt;) {
      const n = await kv.incr(s, 'calls')
      if (load.last && n !== load.last + 1) load.wrong.push(`reply ${n} came after ${load.last}`)
      load.last = n
      load.calls++
      if (n % 10 === 0) await kv.push(s, String(n / 10))
      load.gap = Math.max(load.gap, performance.now() - at)
      at = performance.now()
    }
  }
  globalThis.addEventListener?.('unhandledrejection', e => load.wrong.push('unhandled: ' + e.reason))
  for (const r of [receive(), hear()]) r.catch(e => load.halt || load.wrong.push(String(e)))
  load.done = call().catch(e => { load.wrong.push(String(e)) })
  return load
}

/** Returns what a load has seen, as data. */
export function report(load, reset) {
  const { calls, last, pushes, wrong, gap, session } = load
  if (reset) load.gap = 0
  return { calls, last, pushes, wrong, gap, id: session.id, node: session.state.node, is: session.state.is, error: String(session.state.error ?? '') }
}

/** Ends a load and returns its report, with the count that the session holds. */
export async function stop(load, kv) {
  load.halt = true
  await load.done
  const held = Number(await kv.get(load.session, 'calls'))
  let all = Math.floor(held / 10)
  for (let i = 1; i < 200 && (load.pushes !== all || load.heard !== all); i++) {
    await new Promise(done => setTimeout(done, 50))
    // A listener that was away learns from the next push what it has missed.
    if (i % 20 === 0) await kv.push(load.session, String(++all))
  }
  if (held !== load.last) load.wrong.push(`the session counts ${held} calls, the client ${load.last}`)
  if (load.pushes !== all || load.heard !== all) load.wrong.push(`of ${all} pushes the client has ${load.pushes}, the listener ${load.heard}`)
  return report(load)
}
