// Baton's client for browsers and Node.js. baton.d.ts documents its use, and
// docs/protocol.md the frames and what a client does with them.

const utf8 = new TextEncoder(), fromUTF8 = new TextDecoder()
const now = () => performance.now()
const random = n => crypto.getRandomValues(new Uint8Array(n))
const toBase64 = b => btoa(String.fromCharCode(...b))
const fromBase64 = s => Uint8Array.from(atob(s), c => c.charCodeAt(0))

// Timers of a page in a hidden tab run once a minute, those of a worker on time. Where the
// Content-Security-Policy forbids the worker, the page waits for its own timer.
const timer = 'onmessage = m => setTimeout(() => m.ports[0].postMessage(0), m.data)'
let worker

// Sleeps for so many ms. A Node.js process that has nothing else to do ends during a nap.
const sleep = (ms, nap) => new Promise(done => {
  const t = setTimeout(done, ms)
  if (nap) t.unref?.()
  if (!globalThis.document?.hidden) return
  try {
    worker ??= new Worker(URL.createObjectURL(new Blob([timer])))
    const { port1, port2 } = new MessageChannel()
    port1.onmessage = done
    worker.postMessage(ms, [port2])
  } catch { /* t is left */ }
})

export class Data extends Uint8Array {
  missed = 0
  toString() { return fromUTF8.decode(this) }
}

const names = {
  1: 'unknown_session session_exists session_closed session_expired bad_secret client_gone displaced not_attached open_too_late',
  40: 'seq_mismatch reply_gone reply_cache_full cancelled outbox_full',
  60: 'bad_request bad_session_id value_too_large state_too_large frame_too_large reply_too_large budget_exceeded too_many bad_key',
  80: 'unknown_method not_read_only handler_error handler_panic application_error',
  111: 'token_unknown token_used token_expired token_revoked token_wrong_session',
  145: 'wrong_cluster',
  147: 'wrong_version name_in_use not_authorised',
  160: 'unavailable not_leader retry shutting_down overloaded deadline_exceeded internal',
  340: 'quota_exceeded permission_denied revoked',
  350: 'bad_payload inbox_full task_running task_superseded task_lost handler_timeout',
  361: 'state_too_new upgrade_failed',
  400: 'no_app app_crashed',
  420: 'collections_full too_many_items'
}
function nameOf(code) {
  const first = Object.keys(names).findLast(k => k <= code)
  return names[first]?.split(' ')[code - first] ?? 'code_' + code
}

export class BatonError extends Error {
  constructor(number, message) {
    super(message ? `${nameOf(number)}: ${message}` : nameOf(number))
    this.name = 'BatonError'
    this.code = nameOf(number)
    this.number = number
    if (number === 84) this.appCode = message?.split(':')[0]
  }
}

// Copies a payload. Tags also match buffers of other realms.
function bytesOf(p = '') {
  if (typeof p === 'string') return utf8.encode(p)
  if (ArrayBuffer.isView(p)) return new Uint8Array(p.buffer, p.byteOffset, p.byteLength).slice()
  if (p === null || /ArrayBuffer$/.test(p[Symbol.toStringTag])) return new Uint8Array(p).slice()
  throw new TypeError('send a string, an ArrayBuffer or a typed array; use JSON.stringify(value), or await blob.arrayBuffer()')
}

// Throws unless an argument has the type, or is left out.
function expect(name, value, type) {
  if (value != null && (typeof value !== type || type === 'number' && !(value >= 0))) throw new TypeError(`${name} must be a ${type}, not ${String(value)}`)
}

function varint(out, n) {
  for (; n > 127; n = Math.floor(n / 128)) out.push(n % 128 | 128)
  out.push(n)
}

function join(parts) {
  const all = new Uint8Array(parts.reduce((n, p) => n + p.length, 0))
  let at = 0
  for (const p of parts) { all.set(p, at); at += p.length }
  return all
}

// A message of protocol buffers is {field number: value} here.
export function encode(fields) {
  const parts = []
  for (const [k, v] of Object.entries(fields)) {
    if (!v) continue
    const head = []
    if (typeof v === 'number' || v === true) {
      varint(head, k * 8)
      varint(head, Number(v))
      parts.push(head)
    } else {
      const b = typeof v === 'string' ? utf8.encode(v) : v instanceof Uint8Array ? v : encode(v)
      varint(head, k * 8 + 2)
      varint(head, b.length)
      parts.push(head, b)
    }
  }
  return join(parts)
}

export function decode(b) {
  const out = {}
  let at = 0
  const int = () => {
    for (let n = 0, unit = 1; ; unit *= 128) {
      if (at >= b.length) throw new RangeError('the frame is cut off')
      const x = b[at++]
      n += (x & 127) * unit
      if (x < 128) return n
    }
  }
  while (at < b.length) {
    const tag = int(), k = Math.floor(tag / 8), type = tag % 8
    let v
    if (type === 0) v = int()
    else {
      const n = type === 2 ? int() : type === 1 ? 8 : 4
      v = b.subarray(at, at += n)
    }
    out[k] = k in out ? [out[k], v].flat() : v
  }
  return out
}

const sha256 = async (label, b) => new Uint8Array(await crypto.subtle.digest('SHA-256', join([utf8.encode(label), b])))
const readTicket = ticket => JSON.parse(text(fromBase64(ticket))), writeTicket = t => toBase64(utf8.encode(JSON.stringify(t)))
const text = b => b ? fromUTF8.decode(b) : ''

// WebTransport has so many ms before a WebSocket is tried beside it.
const headStart = 300
// After a WebSocket was faster, WebTransport is not tried for so many ms.
const noUDP = 60000
let udpAgain = 0

async function webTransport(url, opt) {
  // A node that speaks plain HTTP has a certificate of its own, and names it.
  const hashes = opt.hashes ?? (url.startsWith('http:') ? await (await fetch(url + '/baton/hashes')).json() : [])
  const wt = new WebTransport(url.replace(/^http:/, 'https:') + '/baton', hashes.length ? {
    serverCertificateHashes: hashes.map(h => ({ algorithm: 'sha-256', value: fromBase64(h) }))
  } : {})
  wt.closed.catch(() => {}) // read reports the end
  await wt.ready
  const stream = await wt.createBidirectionalStream(), writer = stream.writable.getWriter()
  return {
    write: b => writer.write(b).catch(() => {}),
    close: () => wt.close(),
    async read(take) {
      const reader = stream.readable.getReader()
      for (let r; !(r = await reader.read()).done;) take(r.value)
    }
  }
}

function webSocket(url, opt, stop) {
  return new Promise((ok, failed) => {
    const ws = new WebSocket(url.replace(/^http/, 'ws') + '/baton', 'baton.1')
    ws.binaryType = 'arraybuffer'
    // Node.js 22 reports a refused connection as an error alone.
    ws.onclose = ws.onerror = () => failed(new Error(url + ' cannot be reached. Is it down, its certificate wrong or this page not in --web-origin?'))
    stop.addEventListener('abort', () => ws.close())
    ws.onopen = () => ok({
      write: b => ws.send(b),
      close: () => ws.close(),
      read: take => new Promise(done => {
        ws.onmessage = m => take(new Uint8Array(m.data))
        ws.onclose = done
      })
    })
  })
}

// Firefox and Safari notice only after seconds that the other end of a WebTransport has died.
const slowUDP = /Gecko\/|Version\//.test(globalThis.navigator?.userAgent)

// connect takes the transport that is there first.
async function connect(url, opt, stop) {
  const udp = globalThis.WebTransport && opt.transport !== 'websocket' && (opt.transport || !slowUDP && now() >= udpAgain)
  let winner
  const enter = async (dial, wait) => {
    await wait
    const c = winner || await dial(url, opt, stop)
    if (winner) {
      c.close?.()
      throw new Error('too late')
    }
    winner = dial
    return c
  }
  const runs = udp ? [enter(webTransport)] : []
  if (opt.transport !== 'webtransport') {
    runs.push(enter(webSocket, udp && Promise.race([sleep(headStart), runs[0].catch(() => {})])))
  }
  const c = await Promise.any(runs).catch(e => { throw e.errors.at(-1) })
  if (udp) udpAgain = winner === webSocket ? now() + noUDP : 0
  return c
}

// Kinds of frames: the field numbers of ClientFrame and ServerFrame.
const HELLO = 1, OPEN = 2, ATTACH = 3, REQUEST = 4, CANCEL = 5, PUSH_ACK = 6, CLOSE = 7, DETACH = 8, CONFIRM = 9
const ATTACHED = 2, REDIRECT = 3, RESPONSE = 4, PUSH = 5, PIVOT = 6, WARM = 7, FROZEN = 8, UNFROZEN = 9, BOUNCED = 10, BYE = 11, ACK_WANTED = 30, STANDING = 33, SUCCESSOR = 34

// A Route is a stream to a node, from before it is connected.
class Route {
  stop = new AbortController()
  constructor(url, opt, first, on) {
    this.url = url
    this.on = on
    this.run(opt, first).catch(e => { this.why = e }).then(() => {
      if (!this.over) on.lost(this)
    })
  }
  async run(opt, first) {
    const begun = now(), conn = await connect(this.url, opt, this.stop.signal)
    if (this.over) return conn.close()
    this.conn = conn
    this.send(first)
    this.on.opened?.(this, now() - begun)
    let have = new Uint8Array()
    await conn.read(b => {
      this.heard = now()
      have = have.length ? join([have, b]) : b
      while (have.length >= 4) {
        const end = 4 + new DataView(have.buffer, have.byteOffset).getUint32(0)
        if (have.length < end) break
        const frame = decode(have.subarray(4, end)), kind = Object.keys(frame)[0]
        have = have.subarray(end)
        if (!this.over) this.on.frame(this, Number(kind), decode(frame[kind]))
      }
    })
  }
  send(frame) {
    const body = encode(frame), head = new Uint8Array(4)
    new DataView(head.buffer).setUint32(0, body.length)
    try { this.conn?.write(join([head, body])) } catch { /* read reports the end */ }
  }
  drop() {
    this.over = true
    this.stop.abort()
    try { this.conn?.close() } catch { /* it is closed */ }
  }
}

// So many calls are on their way at most: half of the replies that a node keeps.
const inFlight = 32
const frameMax = (1 << 20) - 512
// The default timeout in ms, above the time to notice a lost network.
const defaultTimeout = 15000
// A node has so many ms to answer the first frame, and up to four times as many when it is
// asked again: the network may be slow.
const answerTime = 2500
// After so many ms without an answer the node is asked whether it lives; later where the
// network is slow.
const quietTime = 1000
// The node sends a heartbeat every 4 s. After so many ms without any frame the connection is
// lost; earlier if a call waits, and the node answers on another connection.
const lostTime = 8200, beatTime = 5000
// A silent node is asked last for so many ms. As long others are given to name the next owner.
const suspectTime = 2000
// A session ends when for so many ms no node took the client, and all answer for another cluster.
const strangerTime = 3000
// So many pushes are kept while the application reads none.
const unreadMax = 100

const backoff = (n, least, most) => Math.min(most, least * 2 ** n) * (1 + Math.random()) / 2
const endsSession = code => code > 0 && code < 8 || code === 342 || code === 361
// Refusals of the credentials.
const denied = [84, 111, 112, 113, 115, 149, 340, 341]
// Refusals of a first attachment: final ones, and those that another node may not share.
const hopeless = [9, 60, 61, 64, ...denied], misfit = [145, 147]
// For so many ms a second refusal is final.
const renewalTime = 30000
const permissions = [, 'listen', 'call', 'close', 'internal']
// Refusals of a call that pass: perhaps, at another node, and with time.
const full = [44, 66, 67], elsewhere = [8, 20, 21, 23, 24, 26, 160, 163], retryable = [...full, ...elsewhere, 25, 40, 42, 161, 162, 164, 165, 223, 381, 400]

// A session has up to three routes: serving leads to its owner, warm to its next owner during
// a move, and trying to a node that is asked to attach the client.
class Session {
  // Vue wraps plain objects in proxies, which have no private fields.
  [Symbol.toStringTag] = 'Session'
  onstate = null
  #state = { is: 'away' }
  #opt; #id; #secret; #nonce; #openCopies = 0; #instance = random(16)
  #credentials; #renewed; #pass; #permission
  #given; #nodes; #suspects = new Map(); #turn = 0
  // Nodes that answer for another cluster, and since when
  #cluster; #strangers = new Set()
  // near: nodes are reached at their own addresses. far: they are not. At first neither is known.
  #serving; #warm; #trying; #successor; #spread = 0; #near = false; #far = false
  #epoch = 0; #recovery; #attached = false; #frozenAt = 0; #goneAt = 0; #hunting = false; #again; #leaving = 0; #error
  #pace = quietTime; #looked = now(); #woke = -quietTime; #checking = false; #quiet = 0
  #seq = 0; #lastWrite = 0; #calls = new Map(); #queue = []; #retry
  // Pending calls, and the error of calls after detach or close
  #pending = new Set(); #left
  #pushes = []; #pushNext = 0; #received = 0; #delivered = 0; #reading = 0; #acking; #news; #wake
  #ready; #failed; #over; #ended
  #on = { opened: (r, took) => this.#opened(r, took), frame: (r, kind, f) => this.#frame(r, kind, f), lost: r => this.#lost(r) }
  #stop = new AbortController()

  constructor(nodes, opt, known) {
    expect('id', opt.id, 'string')
    if (opt.ttl !== 'never') expect('ttl', opt.ttl, 'number')
    expect('timeout', opt.timeout, 'number')
    this.#opt = { ...opt, shared: !!opt.shared }
    if (opt.credentials && typeof opt.credentials !== 'function') this.#credentials = bytesOf(opt.credentials)
    const given = [nodes ?? [], known?.nodes ?? []].flat()
    this.#given = (given[0] ? given : [import.meta.url]).map(n => {
      if (!/^https?:/.test(n)) throw new BatonError(60, `${n} is no address like https://node-1:7400`)
      return new URL(n).origin
    })
    this.#nodes = new Set(this.#given)
    this.#id = known?.id ?? opt.id
    this.#secret = known ? fromBase64(known.secret) : random(32)
    this.#nonce = known ? null : random(16)
    this.#ended = new Promise(done => { this.#over = done })
    this.#stir()
  }

  static start(s, signal = AbortSignal.timeout(10000)) {
    return new Promise((ok, failed) => {
      s.#ready = ok
      s.#failed = failed
      signal.throwIfAborted()
      signal.addEventListener('abort', () => {
        if (s.#attached) return
        // After a timeout, what the last node answered says more.
        if (signal.reason?.name !== 'TimeoutError') failed(signal.reason)
        s.#end(new BatonError(165, s.#state.error?.message ?? 'no node answered'))
      }, { signal: s.#stop.signal })
      const look = e => {
        s.#trying?.done({})
        s.#again?.()
        // The network may be another one now, where the connection leads nowhere.
        const r = e.type === 'online' && s.#serving
        if (r) s.#gone(r, { to: r })
        else s.#check()
      }
      for (const e of ['online', 'visibilitychange']) globalThis.addEventListener?.(e, look, { signal: s.#stop.signal })
      s.#prepare().then(() => s.#hunt(), e => s.#end(e))
      s.#watch()
    })
  }

  // Generates a missing id, and fetches the credentials.
  async #prepare() {
    // Only pages of secure origins have SHA-256.
    this.#id ??= [...(crypto.subtle ? await sha256('baton id', this.#nonce) : random(16)).slice(0, 16)].map(b => b.toString(16).padStart(2, 0)).join('')
    if (typeof this.#opt.credentials === 'function') this.#credentials = bytesOf(await this.#opt.credentials(this.#id))
  }

  // Fetches new credentials after a refusal, once.
  async #renew(error) {
    if (typeof this.#opt.credentials !== 'function' || now() - this.#renewed < renewalTime) return this.#end(error)
    await this.#prepare().catch(cause => this.#end(Object.assign(error, { cause })))
    this.#renewed = now()
  }

  get id() { return this.#id }
  get state() { return this.#state }
  get permission() { return permissions[this.#permission] }
  get ticket() { return writeTicket({ id: this.#id, secret: toBase64(this.#secret), nodes: this.#near ? [...this.#nodes] : this.#given }) }
  call(method, payload, o) { return this.#ask(method, payload, true, o) }
  query(method, payload, o) { return this.#ask(method, payload, false, o) }
  detach(o) { return this.#leave(DETACH, o) }
  close(o) { return this.#leave(this.#opt.listens ? DETACH : CLOSE, o) }

  async *[Symbol.asyncIterator]() {
    this.#reading++
    try {
      for (;;) {
        while (this.#pushes.length) {
          const p = this.#pushes.shift()
          this.#took(p.seq)
          yield p
        }
        if (this.#error && this.#left) return
        if (this.#error) throw this.#error
        await this.#news
      }
    } finally { this.#reading-- }
  }

  // Calls giveUp when the signal or the timeout ends. Returns a function that cancels both.
  #limit(o, giveUp) {
    expect('timeout', o?.timeout, 'number')
    const signal = o?.signal, ms = o?.timeout ?? (signal ? Infinity : this.#opt.timeout ?? defaultTimeout)
    const abort = () => giveUp(signal.reason)
    // Longer timers overflow.
    const t = ms < 2 ** 31 ? setTimeout(() => giveUp(new BatonError(165, `no answer within ${ms} ms; the outcome is unknown`)), ms) : undefined
    if (signal?.aborted) abort()
    signal?.addEventListener('abort', abort)
    return () => {
      clearTimeout(t)
      // The signal may live as long as the page.
      signal?.removeEventListener('abort', abort)
    }
  }

  #ask(method, payload, write, o) {
    let cancel
    const outcome = new Promise((resolve, reject) => {
      expect('method', method, 'string')
      expect('traceparent', o?.traceparent, 'string')
      const c = { method, payload: bytesOf(payload), traceparent: o?.traceparent?.slice(0, 55), write, attempt: 0, refusals: 0, resolve, reject }
      if (this.#error ?? this.#left) throw this.#error ?? this.#left
      if (write && this.#opt.listens) throw new BatonError(81, 'listeners only query')
      o?.signal?.throwIfAborted()
      const n = utf8.encode(method ?? '').length
      if (!n || n > 256) throw new BatonError(60, 'a method has 1 to 256 bytes')
      if (c.payload.length + n > frameMax) throw new BatonError(64, 'a call has up to 1 MiB')
      cancel = this.#limit(o, why => this.#giveUp(c, why))
      this.#queue.push(c)
      const at = now()
      this.#seat()
      c.since = at // only now, so that a request that is sent at once reports no pause
    })
    this.#pending.add(outcome)
    return outcome.finally(() => {
      this.#pending.delete(outcome)
      cancel?.()
    })
  }

  #seat() {
    while (this.#queue.length && this.#calls.size < inFlight) {
      const c = this.#queue.shift()
      c.seq = ++this.#seq
      if (c.write) {
        c.prev = this.#lastWrite
        this.#lastWrite = c.seq
      }
      this.#calls.set(c.seq, c)
      this.#send(c)
    }
  }

  #outlet() { return this.#frozenAt ? this.#warm : this.#serving }
  #unanswered() { return this.#calls.keys().next().value ?? this.#seq + 1 }

  #send(c) {
    const r = this.#outlet()
    if (!r?.conn) return
    c.attempt++
    c.sent = now()
    const waited = !r.hadRequest && c.since !== undefined && Math.max(0, Math.round((c.sent - c.since) * 1000))
    r.hadRequest = true
    r.send(c.cancel
      ? { [CANCEL]: { 1: c.seq, 2: c.prev, 3: this.#unanswered() } }
      // Queries are confirmed by the log: a page's clock may stop, and with it a lease.
      : { [REQUEST]: { 1: c.seq, 2: c.attempt, 3: c.prev, 4: this.#unanswered(), 5: !c.write, 7: c.method, 8: c.payload, 9: this.#delivered, 10: !c.write, 11: c.traceparent, 250: waited } })
  }

  #resend() { for (const c of this.#calls.values()) this.#send(c) }

  #settle(c) {
    this.#calls.delete(c.seq)
    this.#seat()
  }

  // Answers the caller. A write that was numbered must still be settled, because later ones name it.
  #giveUp(c, why) {
    c.reject(why)
    if (!c.seq) this.#queue = this.#queue.filter(q => q !== c)
    else if (this.#calls.get(c.seq) === c) {
      if (!c.write) return this.#settle(c)
      c.cancel = true
      this.#send(c)
    }
  }

  // Another copy of a write that was sent several times may still take effect. So its caller waits for the cancel.
  #refuse(c, error) {
    if (!c.write || c.attempt === 1) return this.#giveUp(c, error)
    c.cancel = true
    c.refusal = error
    this.#send(c)
  }

  #answered(f) {
    if (f[3] < this.#epoch) return
    this.#epoch = f[3]
    this.#quiet = 0
    const c = this.#calls.get(f[1]), code = f[4] ?? 0
    if (!c) return
    if (!code) c.resolve(new Data(f[6] ?? 0))
    const error = new BatonError(code, text(f[5]))
    if (!code || f[7] || code === 41) {
      // This does nothing after resolve.
      c.reject(code === 43 && c.refusal || error) // cancelled
      return this.#settle(c)
    }
    if (endsSession(code)) return this.#end(error)
    c.refusals++
    if (!c.cancel && (!retryable.includes(code) || full.includes(code) && c.refusals > 3)) return this.#refuse(c, error)
    if (code === 40 && c.refusals > 64) return this.#end(error)
    if (elsewhere.includes(code) && this.#serving) return this.#gone(this.#serving)
    this.#retry ??= sleep(backoff(c.refusals, 5, 500)).then(() => {
      this.#retry = undefined
      this.#resend()
    })
  }

  #expected() { return this.#received ? this.#received + 1 : this.#pushNext }

  #pushed(f) {
    const seq = f[1], expected = this.#expected()
    if (seq <= this.#received) return
    this.#received = seq
    const p = new Data(f[3] ?? 0)
    p.seq = seq
    p.missed = Math.max(0, seq - expected)
    this.#pushes.push(p)
    if (!this.#reading && this.#pushes.length > unreadMax) {
      const old = this.#pushes.shift()
      this.#pushes[0].missed += old.missed + 1
      this.#took(old.seq)
    }
    this.#stir()
  }

  #stir() {
    const wake = this.#wake
    this.#news = new Promise(done => { this.#wake = done })
    wake?.()
  }

  #took(seq) {
    this.#delivered = seq
    // Listeners may be thousands. Heartbeats ask them for the rest.
    if (this.#opt.listens && seq % 64) return
    this.#acking ??= sleep(50).then(() => {
      this.#acking = undefined
      this.#ack(this.#outlet())
    })
  }

  #ack(r) { r?.send({ [PUSH_ACK]: { 1: this.#delivered, 30: this.#unanswered() } }) }

  #learn(b, epoch) {
    const n = decode(b ?? new Uint8Array()), host = text(n[3]), ip = /^[\d.]+$|:/
    if (!host) return
    const url = new URL([...this.#nodes][0])
    // Certificates are for names. A node without one is behind a proxy, in a network that
    // pages do not reach, and for which browsers would ask their users: it is reached there.
    if (url.protocol === 'https:' && ip.test(host) && !ip.test(url.hostname)) this.#far = true
    else url.host = (host.includes(':') ? `[${host}]` : host) + ':' + n[4]
    if (!this.#far) this.#nodes.add(url.origin)
    return { url: url.origin, id: text(n[1]), name: text(n[2]) || text(n[1]), epoch }
  }

  #frame(r, kind, f) {
    if (kind === ACK_WANTED) this.#ack(r)
    if (kind === ATTACHED) return this.#gotAttached(r, f)
    if (kind === RESPONSE) return this.#answered(f)
    if (r === this.#trying) {
      if (kind === REDIRECT) r.done({ to: this.#learn(f[1], f[2]) })
      if (kind === STANDING) {
        // The node reports a new owner. A live owner is tried directly.
        const to = this.#learn(f[1], f[2]), lives = to?.url === r.url ? f[2] <= this.#epoch : to && !this.#suspected(to)
        sleep(lives ? 0 : suspectTime, true).then(() => r.done({ to }))
      }
      if (kind === BYE) r.done({ code: f[1] ?? 0, error: new BatonError(f[1] ?? 0, text(f[2])), wait: (f[3] ?? 0) / 1000, cluster: f[5], id: f[520], nonce: f[521] })
    } else if (r === this.#warm) {
      if (kind === WARM) r.warmed = true
      if (kind === BOUNCED || kind === REDIRECT) this.#dropWarm()
      if (kind === BYE) this.#lostWarm(r, ![160, 162, 223].includes(f[1]))
    } else if (r === this.#serving) this.#owner(r, kind, f)
  }

  #owner(r, kind, f) {
    switch (kind) {
      case PUSH:
        return f[2] < this.#epoch || this.#pushed(f)
      case PIVOT:
        if (this.#warm?.move[1] === f[1]) return
        this.#dropWarm()
        return this.#warmUp(f, this.#learn(f[2]), this.#far ? 2 : 0)
      case FROZEN:
        this.#frozenAt ||= now()
        return this.#resend()
      case UNFROZEN:
        this.#dropWarm()
        this.#frozenAt = 0
        this.#ack(r)
        return this.#resend()
      case SUCCESSOR:
        this.#successor = this.#learn(f[1])
        this.#spread = f[2] ?? 0
        return
      case REDIRECT:
        return this.#gone(r, { to: this.#learn(f[1]) })
      case BYE: {
        const code = f[1] ?? 0
        if (endsSession(code) || this.#leaving && (!code || code === 341)) return this.#end(new BatonError(code || (this.#leaving === CLOSE ? 3 : 8), text(f[2])))
        if (code === 163) this.#suspect(r.url)
        this.#gone(r, code === 113 ? { to: r } : { wait: (f[3] ?? 0) / 1000 })
      }
    }
  }

  #gotAttached(r, f) {
    const epoch = f[2] ?? 0, old = this.#serving, planned = !!f[8]
    if (epoch < this.#epoch) return r.done?.({})
    // The target has kept what was sent to it.
    const parked = this.#frozenAt && r === this.#warm
    const since = this.#frozenAt || this.#goneAt
    if (r === this.#warm) this.#warm = null
    else if (this.#warm?.move[4] < epoch) this.#dropWarm()
    this.#serving = r
    this.#far = false
    const node = this.#learn(f[4])
    const strange = node && node.url !== r.url
    this.#near = !strange
    if (strange && r.relay) this.#stayOut()
    this.#epoch = epoch
    this.#frozenAt = this.#goneAt = 0
    this.#suspects.delete(r.url)
    this.#strangers.clear()
    this.#cluster = f[10]
    this.#pass = f[22]
    this.#permission = f[23]
    this.#recovery = f[24]
    this.#renewed = undefined
    this.#trying?.done({})
    if (old && old !== r) old.drop()
    this.#successor = this.#learn(f[15])
    this.#spread = f[16] ?? 0
    if (planned) r.send({ [CONFIRM]: { 1: epoch } })
    if (!parked) this.#resend()
    this.#ack(r)
    if (this.#leaving) r.send({ [this.#leaving]: {} })
    const missed = this.#attached ? Math.max(0, (f[21] ?? 0) - this.#expected()) : 0
    if (!this.#attached) {
      this.#attached = true
      this.#pushNext = f[6] ?? 0
    }
    if (!this.#far && (strange || this.#nodes.size < 2)) this.#hello(node?.url ?? r.url).then(lives => {
      if (lives) this.#near = true
      else if (strange) this.#stayOut()
    })
    this.#set({ is: 'live', node: node?.name, planned, pause: since ? now() - since : 0, gap: !!f[11], missed })
    this.#ready(this)
    this.#seat()
  }

  #attach(more) {
    return { [ATTACH]: { 1: 1, 2: this.#cluster, 3: this.#id, 4: this.#instance, 5: this.#secret, 8: !this.#attached, 9: this.#epoch, 10: this.#delivered || this.#opt.listens && this.#pushNext && Math.min(this.#expected(), this.#pushNext) - 1, 16: this.#recovery, 60: this.#credentials, 62: this.#pass, 130: this.#opt.listens, ...more } }
  }

  // Opens a stream to the target of a move: directly, once more, then through the owner.
  #warmUp(move, to, tries) {
    const relay = tries > 1
    this.#warm = new Route(relay ? this.#serving.url : to.url, this.#opt, this.#attach({ 5: null, 6: move[3], 7: move[1], 11: relay, 12: relay && to.id }), this.#on)
    const r = Object.assign(this.#warm, { move, to, tries, relay })
    sleep(this.#pace, true).then(() => r === this.#warm && !r.conn && this.#lostWarm(r))
  }

  #lostWarm(r, final) {
    this.#dropWarm()
    if (!final && !r.warmed && r.tries < 2 && this.#serving) this.#warmUp(r.move, r.to, r.tries + 1)
  }

  #dropWarm() {
    this.#warm?.drop()
    this.#warm = null
  }

  #opened(r, took) {
    this.#pace = Math.max(quietTime, 1.5 * took)
    if (r === this.#warm && this.#frozenAt) this.#resend()
  }

  #lost(r) {
    if (r === this.#trying) r.done({ error: r.why ?? new Error(r.url + ' ended the stream'), silent: true })
    else if (r === this.#warm) this.#lostWarm(r)
    else if (r === this.#serving) this.#gone(r, { lost: true })
  }

  #gone(r, { to, wait = 0, lost } = {}) {
    r.drop()
    if (this.#far) to = { url: r.url }
    // Connections do not outlive a long sleep, nodes do.
    else if (lost && !this.#slept()) this.#suspect(r.url)
    this.#serving = null
    if (this.#leaving === DETACH) return this.#end(new BatonError(8))
    this.#goneAt ||= now()
    // The next owner is about to answer.
    if (this.#frozenAt && this.#warm) {
      to = this.#warm.to
      wait = quietTime
    } else {
      this.#frozenAt = 0
      this.#set({ is: 'away' })
      wait ||= to ? 0 : Math.random() * this.#spread / 1000
    }
    this.#hunt(to, wait)
  }

  async #hunt(to, wait) {
    if (this.#hunting) return
    this.#hunting = true
    if (wait) await sleep(wait)
    let via, crowded, hops = 0
    for (let round = 0; !this.#serving && !this.#error;) {
      const suspected = this.#suspected(to)
      // A node that answers may reach an owner that this client does not reach.
      const relay = via && (this.#far || suspected && (!this.#attached || now() - this.#goneAt > quietTime))
      if (suspected && !relay) to = via = null
      const url = relay ? via : to?.url ?? this.#next(), slow = round % 3
      const got = await this.#try(url, relay && to.id, this.#attached && !to && !crowded, (via && !relay || !this.#nodes.has(url) ? this.#pace : answerTime) << slow, answerTime << slow)
      if (this.#serving || this.#error) break
      if (this.#attached && denied.includes(got.code)) {
        await this.#renew(got.error)
        continue
      }
      // The generated id belongs to a part of the cluster that is down, and the node offers another.
      if (got.nonce && got.opening && this.#opt.id == null) {
        this.#id = text(got.id)
        this.#nonce = got.nonce
        await this.#prepare().catch(e => this.#end(e))
      }
      if (got.opening && [66, 340].includes(got.code)) this.#openCopies-- // budget_exceeded, quota_exceeded
      crowded ||= got.code === 67 // too_many
      if (got.silent || got.code === 163) this.#suspect(url, got.silent)
      if (got.to && hops++ < 4) {
        to = got.to
        via = url
        if (this.#far || !this.#suspected(to)) continue
      } else {
        hops = 0
        if (relay || !via || url === via) to = via = null
      }
      if (this.#refused(got, round++) || !relay && this.#replaced(got, url)) break
      if (round === this.#nodes.size) this.#set({ is: 'away', error: got.error })
      // Ever less often, until the browser says that something has changed.
      const wait = Math.max(got.wait ?? 0, backoff(round, 10, Math.min(5000, 400 + 50 * round)))
      await new Promise(done => {
        this.#again = () => done(round = 0)
        sleep(wait).then(done)
      })
    }
    this.#hunting = false
  }

  // Reports whether an answer to a first frame ends the session.
  #refused({ code, error, opening }, round) {
    const first = !this.#attached
    if (!(endsSession(code) && !(first && this.#nonce && !opening && code !== 2) ||
      first && (hopeless.includes(code) || misfit.includes(code) && round + 1 >= this.#nodes.size))) return false
    this.#end(error)
    return true
  }

  // Reports whether the session ends with its cluster: for a while none of its nodes has answered,
  // and all known nodes did so for another one, or one for a cluster that was restored from it.
  #replaced({ code, error, cluster }, url) {
    if (code !== 145) return code && this.#strangers.clear()
    this.#strangers.add(url)
    // Such clusters have the first half of their ids in common.
    const restored = this.#cluster?.slice(0, 8).every((b, i) => b === cluster?.[i])
    if (now() - this.#goneAt < strangerTime || !restored && this.#strangers.size < this.#nodes.size) return
    this.#end(error)
    return true
  }

  // Owners are out of reach, for example behind a load balancer. Only the given addresses count.
  #stayOut() {
    this.#far = true
    this.#nodes = new Set(this.#given)
  }

  // A load balancer leads to other nodes as well when one stops.
  #suspect(url, silent) { if (silent || !this.#far) this.#suspects.set(url, { until: now() + suspectTime, epoch: silent ? Infinity : this.#epoch }) }
  // One that has become the owner since it was lost is back.
  #suspected(node) {
    const s = this.#suspects.get(node?.url)
    return s?.until > now() && !(node.epoch > s.epoch)
  }

  // Returns the next node to ask: the successor once, and last those that did not answer lately.
  #next() {
    const heir = this.#successor, all = [...this.#nodes], well = all.filter(url => !this.#suspected({ url })), from = well.length ? well : all
    this.#successor = null
    if (heir && !this.#suspected(heir) && !(this.#far && well.length)) return heir.url
    return from[this.#turn++ % from.length]
  }

  // Asks a node to attach the client, and returns what came of it.
  #try(url, relayTo, stand, connectTime, answerTime) {
    return new Promise(done => {
      const opening = this.#nonce && !this.#attached && !relayTo, relay = this.#far || !!relayTo
      const r = new Route(url, this.#opt, opening
        ? { [OPEN]: { 1: 1, 3: this.#id, 4: this.#secret, 5: this.#nonce, 6: this.#instance, 7: this.#opt.ttl === 'never' ? 7884e12 : Math.min(Math.ceil((this.#opt.ttl ?? 0) * 1e6), 1e15), 8: this.#opt.shared, 9: this.#openCopies++ > 0, 60: this.#credentials } }
        : this.#attach({ 11: relay, 12: relayTo, 15: stand && !relay }), this.#on)
      r.relay = relay
      r.done = got => {
        if (r !== this.#trying) return
        this.#trying = null
        if (r !== this.#serving) r.drop()
        done({ ...got, opening })
      }
      this.#trying = r
      const silent = () => r.done({ silent: true, error: new Error(url + ' did not answer') })
      sleep(connectTime, true).then(() => r.conn || silent())
      sleep(answerTime, true).then(silent)
    })
  }

  // Asks a node for a sign of life, and learns which nodes there are.
  #hello(url) {
    return new Promise(done => {
      const r = new Route(url, this.#opt, { [HELLO]: { 1: 1 } }, {
        lost: () => done(false),
        frame: (_, kind, f) => {
          [f[4] ?? []].flat().forEach(n => this.#learn(n))
          done(true)
          r.drop()
        }
      })
      sleep(this.#pace, true).then(() => {
        done(false)
        r.drop()
      })
    })
  }

  async #watch() {
    while (!this.#error) {
      await sleep(quietTime / 2, true)
      this.#check()
    }
  }

  // Reports whether the page has just woken up.
  #slept() {
    const t = now()
    if (t - this.#looked > 2 * quietTime) this.#woke = t
    this.#looked = t
    return t - this.#woke < quietTime / 2
  }

  // Leaves a node that is silent. One that is only slow is given longer.
  async #check() {
    const t = now(), slept = this.#slept(), r = this.#serving
    if (!r || this.#checking) return
    // What came while the page slept has not been read yet.
    if (slept) r.heard = Math.max(r.heard, t - lostTime + quietTime)
    const first = this.#calls.values().next().value, asked = this.#frozenAt || first?.sent
    // A large call takes a slow network some time, which begins when the one before is answered.
    const upload = this.#frozenAt ? 0 : first?.payload.length / 32
    const quiet = asked && t - Math.max(asked, r.heard) > Math.max(this.#pace, this.#quiet) + upload, mute = t - r.heard > lostTime
    if (!quiet && !mute) return
    this.#checking = true
    const lives = !this.#frozenAt && await this.#hello(r.url)
    this.#checking = false
    if (r !== this.#serving) return
    // One that is only slow sends a heartbeat.
    const slow = lives && !mute && !this.#quiet
    this.#quiet = slow ? beatTime : 0
    // A node that lives is connected to again.
    if (!slow) this.#gone(r, lives ? { to: r } : { lost: true })
  }

  async #leave(how, o) {
    if (how === CLOSE && this.permission === 'call') throw new BatonError(341, 'this client may not close the session')
    const cancel = this.#limit(o, why => this.#end(why instanceof BatonError ? why : new BatonError(165, 'the caller gave up')))
    this.#left ??= new BatonError(8, 'this client has left the session')
    if (this.#pending.size) await Promise.allSettled(this.#pending)
    // CLOSE wins over DETACH.
    this.#leaving = this.#leaving === CLOSE ? CLOSE : how
    const r = this.#outlet()
    if (r) r.send({ [this.#leaving]: {} })
    else if (this.#leaving === DETACH) this.#end(this.#left)
    await this.#ended
    cancel()
    // The session may live on unless it is unknown, closed or expired.
    if (how === CLOSE && ![1, 3, 4].includes(this.#error.number)) throw this.#error
  }

  #end(error) {
    if (this.#error) return
    this.#error = error
    this.#stop.abort()
    for (const r of [this.#serving, this.#warm]) r?.drop()
    this.#trying?.done({})
    for (const c of [...this.#calls.values(), ...this.#queue]) c.reject(error)
    this.#set({ is: 'ended', error })
    this.#failed(error)
    this.#over()
    this.#stir()
  }

  #set(state) {
    if (state.is === 'away' && this.#state.is === 'away' && !state.error) return
    this.#state = state
    // What the application does there may fail, and the client goes on.
    queueMicrotask(() => this.onstate?.(state))
  }
}

export const open = async (nodes, options = {}) => Session.start(new Session(nodes, options), options.signal)

export const resume = async (nodes, ticket, options = {}) =>
  Session.start(new Session(nodes, options, readTicket(ticket)), options.signal)

export const listen = (nodes, ticket, options) => resume(nodes, ticket, { ...options, listens: true })

export async function narrow(ticket, permission) {
  const t = readTicket(ticket), want = permissions.indexOf(permission)
  if (want < 1) throw new TypeError('a permission is listen, call or close')
  let secret = fromBase64(t.secret)
  for (let has = secret.length > 32 ? secret[0] : 3; has > want;) secret = join([[--has], await sha256('baton narrow', secret)])
  return writeTicket({ ...t, secret: toBase64(secret) })
}
