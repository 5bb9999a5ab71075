import { randomBytes } from './bytes.js'
import type { Connection, ConnectionUser } from './connection.js'
import { BatonError, endCodes, errorOf, forgottenCodes, hasCode, denialCodes } from './errors.js'
import type { Fields, Frame } from './frames.js'
import type { Channel, ChannelUser, Socket } from './socket.js'
import type { Starts } from './starts.js'
import { after, now, Pause, roundDelayMs } from './time.js'
import { type Tokens, TokenUse } from './tokens.js'

/** How a page is connected to a session. */
export type State =
  /** The page has no call, query, `follow` or `pushes` that needs a connection. */
  | { is: 'idle' }
  /**
   * The client is connected, and the node named `node` serves the session. `pauseMs` is how long the preceding
   * interruption lasted. `planned` is true if the session was handed over to this node without disconnecting the
   * client. `gap` is true if state that a Go handler keeps only in memory was lost.
   */
  | { is: 'live'; node: string; planned: boolean; pauseMs: number; gap: boolean }
  /**
   * The client is connecting or reconnecting to the session. Requests wait for the connection until they time out.
   * `error` says why the last attempt to connect has failed.
   */
  | { is: 'away'; error?: BatonError }
  /** The session, or the page's access to it, has ended. */
  | { is: 'ended'; error: unknown }

/**
 * What a client needs to connect to one session: the session's id, the shared WebSocket, and the secret or tokens that
 * give access.
 */
export interface Access {
  readonly connection: Connection
  id: string
  /**
   * The secret that gives access to the session, taken from the ticket that `create` returned. Undefined if the user's
   * credentials alone give access.
   */
  readonly secret?: Uint8Array
  /**
   * Whether connecting creates the session if it does not exist. It applies only if access comes from the user's
   * credentials, not from `secret`.
   */
  readonly open?: boolean
  /**
   * Identifies the session that this handle first reached, by a position in that session's pushes. If the session is
   * deleted and another is created with the same id, nodes notice the mismatch and refuse the handle. Undefined until
   * the first contact.
   */
  known?: string
  /**
   * A random secret that a session handle sends on each of its channels, so that the session counts them all as one
   * browser tab.
   */
  readonly tab: Uint8Array
  readonly tokens: Tokens
  readonly starts: Starts
}

/**
 * The parameters for creating a session. `isNamed` is true if the application chose the id. Otherwise a node may
 * replace the id.
 */
export interface Opening {
  nonce: Uint8Array
  isNamed: boolean
  fields: Fields<'open'>
}

export interface AttachmentOptions {
  opening?: Opening
  /** If set, the client does not begin to connect to the session until this promise has resolved. */
  ready?: Promise<void>
  /**
   * If true, the user's cached token counts as up to date: if a node denies permission, the client does not retry with
   * a new token.
   */
  trustsToken?: boolean
}

/** How long the client waits for the response to an Open or Attach frame. Retries wait up to four times as long. */
const responseMs = 2500
/**
 * When a session moves between nodes, how long the client waits for the new node after the old one has closed its
 * channel. The old node often does so before the new one is ready. After this time, the client reconnects from scratch.
 */
const pivotMs = 1000
/**
 * How long the client keeps trying to reconnect while all nodes respond with `wrong_cluster`, meaning that they belong
 * to another cluster than before. Then it gives up with that error.
 */
const wrongClusterMs = 3000

const hopelessCodes = [
  'session_exists',
  'open_too_late',
  'bad_request',
  'bad_session_id',
  'frame_too_large',
  'wrong_version',
]
/** The error codes which say that the session, the connection or the user has reached its limit of clients. */
export const noPlaceCodes = ['too_many', 'connection_full', 'quota_exceeded']

/**
 * A channel to the node to which a session is moving, opened in advance while the old node still serves the session.
 */
interface Warm {
  channel: Channel
  pivot: Frame<'pivot'>
  tries: number
  accepted: boolean
}

/**
 * A client's logical connection to one session. It keeps a channel open to the node that owns the session, and
 * reconnects when the session moves or that node fails. The session knows each attachment as a "client instance" with a
 * random id; see sdk/CLIENT-PROTOCOL.md.
 */
export abstract class Attachment implements ChannelUser, ConnectionUser {
  state: State = { is: 'away' }
  onstate = (): void => {}
  hasBeenLive = false
  /**
   * The Attached frame with which a node has last accepted this client. Undefined before the first, and after the
   * session has forgotten the client.
   */
  protected attached: Frame<'attached'> | undefined
  /**
   * The highest epoch of the session that this client has seen. The epoch rises whenever another node takes over the
   * session, so frames with a lower one are stale.
   */
  epoch = 0
  readonly #pause = new Pause()
  readonly #token: TokenUse
  #opening: Opening | undefined
  #instance = randomBytes(16)
  #openCopies = 0
  #wrongClusterCount = 0
  #isHunting = false
  #serving: Channel | undefined
  #trying: { channel: Channel; settle(last?: Frame): void } | undefined
  #warm: Warm | undefined
  #frozenAt: number | undefined
  #lostAt: number | undefined

  constructor(
    protected readonly access: Access,
    { opening, ready, trustsToken }: AttachmentOptions = {},
  ) {
    this.#opening = opening
    this.#token = new TokenUse(access.tokens, trustsToken)
    access.connection.add(this)
    void Promise.resolve(ready).then(() => this.#hunt(0)) // connect only after the subclass's constructor has run
  }

  abstract isWaiting(): boolean
  /** Returns the fields of the Attach frame that say which kind of client this is, such as a listener. */
  protected abstract role(): Fields<'attach'>
  /**
   * Sends pending requests again. Called when the channel for requests (`outlet`) has changed, or when the client has
   * attached to a node that may not have received them.
   */
  protected abstract resume(): void
  protected abstract receive(frame: Frame): void
  protected abstract acknowledge(channel: Channel): void
  /**
   * Called when the session has forgotten this client, and with it the outcomes of its requests. The attachment then
   * connects again as a new client.
   */
  protected abstract restart(error: BatonError): void
  protected abstract ended(error: unknown): void
  /**
   * Called when a node is ready to serve the session: after the client has connected, and after a move of the session
   * to another node was aborted.
   */
  protected served(): void {}

  /**
   * The channel on which to send requests, or undefined while disconnected. While the session is paused for a move to
   * another node, it is the channel to that new node.
   */
  protected get outlet(): Channel | undefined {
    return this.#frozenAt === undefined ? this.#serving : this.#warm?.channel
  }
  /**
   * The channel to the node that owns the session. Undefined while disconnected, and while the session is paused for a
   * move to another node.
   */
  get unfrozen(): Channel | undefined {
    return this.#frozenAt === undefined ? this.#serving : undefined
  }

  protected get isEnded(): boolean {
    return this.state.is === 'ended' || this.state.is === 'idle'
  }

  /**
   * Disconnects from the session for good. Pass the `error` that is the cause, or nothing if the connection is just no
   * longer needed.
   */
  end(error?: unknown): void {
    if (this.isEnded) return
    this.#set(error === undefined ? { is: 'idle' } : { is: 'ended', error })
    this.#dropChannels()
    this.access.connection.remove(this)
    this.#token.end()
    this.ended(error)
  }

  unreachable(error: BatonError): void {
    if (this.state.is === 'away') this.#set({ is: 'away', error })
  }

  frame(channel: Channel, frame: Frame): void {
    if (frame.kind === 'ackWanted') this.acknowledge(channel)
    else if (frame.kind === 'attached') this.#onAttached(channel, frame)
    else if (channel === this.#trying?.channel) this.#trying.settle(frame)
    else if (channel === this.#warm?.channel) this.#onTargetFrame(this.#warm, frame)
    else if (channel === this.#serving) this.#onOwnerFrame(channel, frame)
  }

  lost(channel: Channel): void {
    if (channel === this.#trying?.channel) this.#trying.settle()
    else if (channel === this.#warm?.channel) this.#dropWarm()
    else if (channel === this.#serving) this.reattach()
  }

  /** Closes the channel to the session's node, and connects to the session again after `delayMs`. */
  protected reattach(delayMs = 0): void {
    this.#serving?.close()
    this.#serving = undefined
    this.#lostAt ??= this.#frozenAt ?? now()
    if (this.#frozenAt !== undefined && this.#warm) delayMs = pivotMs
    else {
      this.#frozenAt = undefined
      this.#set({ is: 'away' })
    }
    void this.#hunt(delayMs)
  }

  /**
   * Handles the errors that a plain retry cannot fix, and returns false for all others. If the session or the user's
   * access has ended, the attachment ends. If the session has forgotten this client, the attachment reconnects as a new
   * client.
   */
  protected handleFinal(error: BatonError): boolean {
    if (error.code === 'revoked') this.access.tokens.forget()
    if (error.code === 'logged_out') this.access.tokens.login.endForOtherUser()
    if (endCodes.includes(error.code)) this.end(error)
    else if (forgottenCodes.includes(error.code)) this.#replaceInstance(error)
    else return false
    return true
  }

  #replaceInstance(error: BatonError): void {
    this.#dropChannels()
    this.#instance = randomBytes(16)
    this.attached = undefined
    this.epoch = 0
    this.restart(error)
    if (!this.isEnded) this.reattach()
  }

  #dropChannels(): void {
    this.#serving?.close()
    this.#serving = undefined
    this.#trying?.settle()
    this.#dropWarm()
    this.#pause.wake()
  }

  #set(state: State): void {
    if (this.isEnded || (state.is === 'away' && this.state.is === 'away' && !state.error)) return
    this.state = state
    this.onstate()
  }

  async #hunt(delayMs: number): Promise<void> {
    if (this.#isHunting) return
    this.#isHunting = true
    if (delayMs > 0) await this.#pause.wait(delayMs)
    try {
      for (let round = 0, relayTo; !this.#serving && !this.isEnded; round++) {
        this.#set({ is: 'away' })
        if (!(await this.#getToken())) {
          if (!this.#serving && !this.isEnded) await this.#pause.wait(roundDelayMs(round))
          continue
        }
        const socket = await this.access.connection.socket()
        if (!socket?.isOpen || this.#serving || this.isEnded) continue
        const last = await this.#try(socket, relayTo, responseMs * 2 ** (round % 3))
        if (this.#serving || this.isEnded) break
        relayTo = last?.kind === 'redirect' ? last.owner.id : undefined
        if (relayTo) this.#opening = undefined // a redirect shows that the session exists, so do not create it again
        if (last?.kind === 'bye') this.#onRefusal(socket, last)
        // Retry without a delay after the first few redirects, and after a first `retry` error. When the session's node
        // has crashed, that error is sent only once another node is about to take over.
        if (
          this.isEnded ||
          (relayTo && round < 4) ||
          (round === 0 && last?.kind === 'bye' && errorOf(last).code === 'retry')
        )
          continue
        await this.#pause.wait(Math.max(roundDelayMs(round), last?.kind === 'bye' ? last.retryAfterUs / 1000 : 0))
      }
    } catch (error) {
      // Give up, because a retry cannot help: the user has logged out, or the platform has no WebSocket.
      this.end(error)
    }
    this.#isHunting = false
  }

  /** Gets the user's token, and reports whether that succeeded. Throws the error if a retry cannot help. */
  async #getToken(): Promise<boolean> {
    try {
      await this.#token.get(this.access.id, !this.access.secret)
      return true
    } catch (error) {
      if (!(error as BatonError).retryable) throw error
      this.unreachable(error as BatonError)
      return false
    }
  }

  /**
   * Makes one attempt to create or connect to the session, on a new channel of `socket`. `relayTo` is the id of the
   * session's node, if a redirect has named it. Resolves to the frame with the node's refusal or redirect, or to
   * undefined after success, a timeout or the loss of the channel.
   */
  #try(socket: Socket, relayTo: string | undefined, timeoutMs: number): Promise<Frame | undefined> {
    const opening = this.#opening,
      { secret, open, known } = this.access
    const channel = opening
      ? socket.open(this, 'open', {
          ...this.#commonFields(),
          ...opening.fields,
          secret,
          nonce: opening.nonce,
          again: this.#openCopies++ > 0,
        })
      : socket.open(this, 'attach', { ...this.#commonFields(), secret, relayTo, login: !secret, open, known })
    return new Promise(resolve => {
      const settle = (last?: Frame) => {
        cancel()
        this.#trying = undefined
        if (channel !== this.#serving) channel.close()
        resolve(last)
      }
      const expire = () => {
        if (socket.isTransferring) cancel = after(timeoutMs, expire)
        else settle()
      }
      let cancel = after(timeoutMs, expire)
      this.#trying = { channel, settle }
    })
  }

  #commonFields(): Fields<'attach'> {
    const { clusterId, recovery, pass } = this.attached ?? {}
    return {
      version: 1,
      session: this.access.id,
      instance: this.#instance,
      tab: this.access.tab,
      credentials: this.#token.value,
      relay: true,
      identityTag: this.access.tokens.login.identityTag,
      fresh: !this.attached,
      epoch: this.epoch,
      clusterId,
      recovery,
      pass,
      ...this.role(),
    }
  }

  #onRefusal(socket: Socket, bye: Frame<'bye'>): void {
    const error = errorOf(bye),
      { code } = error,
      opening = this.#opening,
      { attached } = this
    this.#wrongClusterCount = code === 'wrong_cluster' ? this.#wrongClusterCount + 1 : 0
    if (this.handleFinal(error)) return
    if (denialCodes.includes(code)) {
      if (!this.#token.renews(error)) this.end(error)
    } else if (hopelessCodes.includes(code) || (!attached && this.#givesUpAt(code))) {
      this.end(error)
    } else if (code === 'wrong_cluster') {
      this.#onWrongCluster(socket, error, bye.clusterId)
    } else if (opening && !opening.isNamed && bye.otherSession) {
      // The generated session id belongs to a part of the cluster in which this node cannot create sessions now. Use
      // the id that the node offers instead.
      this.access.id = bye.otherSession
      opening.nonce = bye.otherNonce
      this.access.tokens.forget()
    } else {
      this.#judgeNode(socket, error)
      if (!hasCode(error, 'retry', 'frozen', 'moved', 'not_owner')) this.unreachable(error)
    }
  }

  /** Reports whether a client that has not attached yet stops retrying after a refusal with this code. */
  #givesUpAt(code: string): boolean {
    return noPlaceCodes.includes(code) || (this.#opening !== undefined && code === 'budget_exceeded')
  }

  /**
   * Handles the error `wrong_cluster`: the node's `clusterId` differs from the one that the client saw before. If the
   * first half of the cluster id is unchanged, the cluster was restored from a backup, and the client connects again as
   * a new client. Otherwise the client tries the other nodes, and finally gives up.
   */
  #onWrongCluster(socket: Socket, error: BatonError, clusterId: Uint8Array): void {
    const { connection } = this.access
    if (clusterId.length > 0 && this.attached?.clusterId.subarray(0, 8).every((byte, i) => byte === clusterId[i])) {
      this.#replaceInstance(
        new BatonError('client_gone', 'the cluster was restored from a backup, and may have lost the latest calls'),
      )
    } else if (this.#wrongClusterCount > connection.nodeCount && now() - (this.#lostAt ?? 0) > wrongClusterMs)
      this.end(error)
    else connection.leave(socket)
  }

  #judgeNode(socket: Socket, { code }: BatonError): void {
    if (code === 'shutting_down') this.access.connection.leave(socket)
    if (code === 'unavailable') this.access.connection.doubt(socket)
  }

  #onAttached(channel: Channel, frame: Frame<'attached'>): void {
    const { login } = this.access.tokens
    login.noteAdmission(frame.identityTag)
    if (frame.identityTag && frame.identityTag !== login.identityTag) return this.end(login.ended!.error)
    const isWarm = channel === this.#warm?.channel
    if (frame.epoch < this.epoch) return isWarm ? this.#dropWarm() : this.#trying?.settle()
    // While the session was paused for its move, requests already went to the new node. That node has kept them, so
    // they need not be sent again.
    const hasRequests = isWarm && this.#frozenAt !== undefined
    const pauseMs = now() - (this.#frozenAt ?? this.#lostAt ?? now())
    this.#serving?.close()
    this.#serving = channel
    if (isWarm) this.#warm = undefined
    this.#dropWarm()
    this.#trying?.settle()
    this.#pause.wake()
    this.#frozenAt = this.#lostAt = this.#opening = undefined
    this.#token.accept()
    this.attached = frame
    this.access.known ??= frame.lastPush
    this.hasBeenLive = true
    this.epoch = frame.epoch
    this.#set({ is: 'live', node: frame.node.name || frame.node.id, planned: frame.pivoted, pauseMs, gap: frame.gap })
    if (frame.pivoted) channel.send('confirm', { epoch: frame.epoch })
    if (!hasRequests) this.resume()
    this.served()
  }

  #onOwnerFrame(channel: Channel, frame: Frame): void {
    switch (frame.kind) {
      case 'pivot':
        return this.#warm?.pivot.migration === frame.migration ? undefined : this.#warmUp(frame, 1)
      case 'frozen':
        this.#frozenAt ??= now()
        return this.resume()
      case 'unfrozen':
        this.#dropWarm()
        this.#frozenAt = undefined
        this.resume()
        return this.served()
      case 'redirect':
        return this.reattach()
      case 'bye': {
        const error = errorOf(frame)
        if (this.handleFinal(error)) return
        if (error.code === 'ok') return this.end() // the node confirms that the client has left, as requested
        if (error.code === 'token_expired') this.#token.renews(error)
        this.#judgeNode(channel.socket, error)
        return this.reattach(frame.retryAfterUs / 1000)
      }
      default:
        this.receive(frame)
    }
  }

  #warmUp(pivot: Frame<'pivot'>, tries: number): void {
    this.#dropWarm()
    const { token, migration, target } = pivot
    const channel = this.#serving!.socket.open(this, 'attach', {
      ...this.#commonFields(),
      token,
      migration,
      relayTo: target.id,
    })
    this.#warm = { channel, pivot, tries, accepted: false }
    if (this.#frozenAt !== undefined) this.resume()
  }

  #onTargetFrame(warm: Warm, frame: Frame): void {
    if (frame.kind === 'warm') warm.accepted = true
    else if (frame.kind === 'response') this.receive(frame)
    // Connecting in advance to the session's next node has failed. Retry, because the node in between may have used a
    // stale connection from before the next node restarted.
    else if (frame.kind === 'bye' && this.#serving && !warm.accepted && warm.tries < 3 && errorOf(frame).retryable)
      this.#warmUp(warm.pivot, warm.tries + 1)
    else this.#dropWarm()
  }

  #dropWarm(): void {
    if (!this.#warm) return
    this.#warm.channel.close()
    this.#warm = undefined
    this.#pause.wake() // the reconnect loop may be waiting for the channel that was just closed
  }
}
