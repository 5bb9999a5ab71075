// Three real nodes, an issuer of tokens, and an app, which all histories share.
import { AsyncLocalStorage } from 'node:async_hooks'
import { generateKeyPairSync, sign } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { AppError, defineSession, relay, serve } from 'baton-sdk'
import { backEnd } from 'baton-sdk/backend'
import { defineYDoc, editYDoc } from 'baton-sdk/yjs'
import { WebSocket } from 'ws'
import { Cluster } from '../../../../test/web/cluster.mjs'

/** Holds the set to which the WebSockets of the running history are added. */
export const sockets = new AsyncLocalStorage()

globalThis.WebSocket = class extends WebSocket {
  constructor(...args) {
    super(...args)
    const own = sockets.getStore()
    own?.add(this)
    this.on('close', () => own?.delete(this))
  }
}

const room = defineSession({
  ttlSeconds: 3600,
  state: { banned: '', seatless: '', echoes: 0, hands: {} },
  authorizeOpen: () => true,
  authorize: ({ user, state }) => user !== state.banned && 'call',
  onJoin(tx, { identity }) {
    if (identity === tx.state.seatless) throw new AppError('full', 'there is no seat')
  },
  signals: { wave: relay() },
  calls: {
    say(tx, n) {
      tx.push('said', n)
    },
    whisper(tx, { user, n }) {
      tx.to(user).push('said', n)
    },
    deal(tx, { user, n }) {
      tx.state.hands[user] = n
    },
    refuse(tx, user) {
      tx.state.seatless = user
    },
    ban(tx, user) {
      tx.state.banned = user
      if (user) tx.expel(user)
    },
  },
  streams: {
    // It answers each message with the same number, and with `size` characters.
    echo: {
      message(tx, s, { n, size = 0 }) {
        tx.state.echoes++
        s.send({ n, padding: 'x'.repeat(size) })
      },
      end: (_, s) => s.close(),
    },
  },
  queries: {
    here: view => view.members.map(member => member.identity),
    echoes: view => view.state.echoes,
    // A negative hand makes it fail.
    hand({ state, identity }) {
      if (state.hands[identity] < 0) throw new AppError('hidden')
      return state.hands[identity] ?? 0
    },
  },
})

const duel = defineSession({
  ttlSeconds: 3600,
  state: { created: 0, seats: [] },
  authorizeOpen: () => true,
  authorize: () => 'call',
  onCreate: tx => tx.state.created++,
  onJoin(tx, { identity }) {
    if (tx.state.seats.length === 2) throw new AppError('full', 'there is no seat')
    tx.state.seats.push(identity)
  },
  calls: { shoot: tx => tx.identity },
  queries: { state: view => view.state },
})

const doc = defineYDoc({
  authorizeOpen: () => true,
  authorize: () => 'call',
  calls: { fill: (tx, text) => editYDoc(tx, doc => doc.getText().insert(0, text)) },
})

/** Nodes accept a token for so many seconds after its end. */
const leewaySeconds = 30

export class World {
  #keys = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  #dir = mkdtempSync(join(tmpdir(), 'baton-histories-'))
  #changes = Promise.resolve()
  #app

  /** `args` are further flags of the nodes. */
  async start(...args) {
    const keys = join(this.#dir, 'keys.pem')
    writeFileSync(keys, this.#keys.publicKey.export({ type: 'spki', format: 'pem' }))
    this.cluster = await Cluster.start(3, { args: ['--set', 'auth=' + keys, '--set', 'auth-audience=test', ...args] })
    this.nodes = this.cluster.urls()
    const createToken = role => this.cluster.baton('token', 'create', role, '--role', role, '-q')
    this.backEnd = backEnd({ nodes: this.nodes, token: await createToken('backend'), timeoutMs: 60_000 })
    this.appToken = await createToken('app')
    await this.deploy()
  }

  async stop() {
    await this.#changes
    await this.#app?.close()
    await this.cluster?.stop()
    rmSync(this.#dir, { recursive: true })
  }

  /** Returns a token that nodes accept for so many seconds, or for up to one less. */
  token(user, seconds) {
    const now = Math.floor(Date.now() / 1000),
      part = value => Buffer.from(JSON.stringify(value)).toString('base64url')
    const text = `${part({ alg: 'ES256', typ: 'JWT' })}.${part({ sub: user, aud: 'test', iat: now - 3600, exp: now + seconds - leewaySeconds })}`
    return `${text}.${sign('sha256', Buffer.from(text), { key: this.#keys.privateKey, dsaEncoding: 'ieee-p1363' }).toString('base64url')}`
  }

  deploy() {
    return this.#change(async () => {
      const former = this.#app
      this.#app = await serve(
        { room, duel, doc },
        { nodes: this.nodes, token: this.appToken, handleSignals: false, log: { info() {}, error() {} } },
      )
      await former?.close()
    })
  }

  restart(node, signal = 'SIGTERM') {
    return this.#change(() => this.cluster.restart(node, signal))
  }

  /** The cluster refuses a move to the owner, or to a node that restarts. That is no fault. */
  async move(id, node) {
    await this.cluster.baton('migrate', id, '--to', node).catch(() => {})
  }

  #change(change) {
    return (this.#changes = this.#changes.then(() => sockets.exit(change)))
  }
}
