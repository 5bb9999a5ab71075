import type { IncomingMessage } from 'node:http'
import WebSocket from 'ws'
import { parseExactly } from './client/integers.js'
import { Dispatcher } from './dispatcher.js'
import { Outbox } from './outbox.js'
import { maxReceivedBytes, type NodeMessage, type NodesMessage, subprotocol } from './protocol.js'
import type { Runtime } from './runtime.js'

const handshakeTimeoutMs = 3000
const maxSilentSeconds = 10
const maxRefusalLength = 4096

/** The reason for the end of a connection. */
export interface Ending {
  why: string
  /** True if the node has rejected this app, so that an immediate retry would fail too. */
  refused: boolean
}

/** One WebSocket to one node. */
export class Connection {
  readonly ended: Promise<Ending>
  readonly #socket: WebSocket
  readonly #outbox: Outbox
  readonly #dispatcher: Dispatcher
  #ending: Ending | undefined
  #silentSeconds = 0
  #leaving = false
  #drained = false

  /** `url` is the node's http or https address, and `hello` the JSON text of the first message. */
  constructor(
    url: string,
    token: string,
    hello: string,
    runtime: Runtime,
    private readonly onNodes: (message: NodesMessage) => void,
  ) {
    const socket = (this.#socket = new WebSocket(url.replace(/^http/, 'ws') + '/v1/apps', subprotocol, {
      headers: { authorization: `Bearer ${token}` },
      handshakeTimeout: handshakeTimeoutMs,
      maxPayload: maxReceivedBytes,
      perMessageDeflate: false,
    }))
    this.#outbox = new Outbox(socket)
    this.#dispatcher = new Dispatcher(runtime, this.#outbox, () => this.#closeIfDrained())

    const watchdog = setInterval(() => {
      if (++this.#silentSeconds > maxSilentSeconds) this.terminate(`the node sent nothing for ${maxSilentSeconds} s`)
    }, 1000)
    socket.on('open', () => this.#outbox.send(hello))
    socket.on('ping', () => {
      this.#silentSeconds = 0
    })
    socket.on('message', data => this.#receive(data.toString()))
    socket.on('unexpected-response', (_, response) => this.#readRefusal(response))
    socket.on('error', (error: NodeJS.ErrnoException) => {
      this.#ending ??= { why: error.message || String(error.code), refused: false }
    })
    this.ended = new Promise(resolve =>
      socket.on('close', () => {
        clearInterval(watchdog)
        this.#dispatcher.cancelAll('the connection to the node has ended')
        resolve(this.#ending ?? { why: 'the connection was closed', refused: false })
      }),
    )
  }

  /** Tells the node to send no more work, and closes the connection when all running handlers and tasks have ended. */
  leave(): void {
    if (this.#leaving) return
    this.#leaving = true
    if (this.#socket.readyState === WebSocket.OPEN) this.#outbox.send('{"type":"leaving"}')
    else this.terminate('the app is leaving')
  }

  terminate(why: string, refused = false): void {
    this.#ending ??= { why, refused }
    this.#socket.terminate()
  }

  #receive(text: string): void {
    this.#silentSeconds = 0
    try {
      for (const message of parseExactly(text)) this.#handle(message)
    } catch (error) {
      this.terminate(`invalid message from the node: ${error}`)
    }
  }

  #handle(message: NodeMessage): void {
    switch (message.type) {
      case 'nodes':
        return this.onNodes(message)
      case 'error':
        return this.terminate(
          `${message.code}: ${message.message}`,
          !['shutting_down', 'unavailable'].includes(message.code),
        )
      case 'drained':
        this.#drained = true
        return this.#closeIfDrained()
      default:
        return this.#dispatcher.handle(message)
    }
  }

  #closeIfDrained(): void {
    if (!this.#drained || !this.#dispatcher.idle) return
    this.#outbox.flush()
    this.#socket.close(1000)
  }

  #readRefusal(response: IncomingMessage): void {
    const status = response.statusCode ?? 0
    let body = ''
    response.setEncoding('utf8')
    response.on('data', chunk => {
      if ((body += chunk).length > maxRefusalLength) response.destroy()
    })
    response.on('error', () => {})
    response.on('close', () => {
      let why = `HTTP status ${status}`
      try {
        const { code, message } = JSON.parse(body)
        if (code) why = `${code}: ${message}`
      } catch {
        // The body is not JSON, as in a proxy's error page, so only the HTTP status is reported.
      }
      this.terminate(why, status < 500)
    })
  }
}
