// The client for back ends. It imports the bundle of client.ts, so that a program has only one class BatonError.
import { BaseClient, type ClientOptions, type Revoked, type RevokeOptions, Session } from './client.js'
import { Owners } from './owners.js'

export { BatonError, narrow, Session } from './client.js'

export interface BackEndOptions extends ClientOptions {
  /** The URLs of some nodes or of a proxy, as a list or separated by commas. The default is BATON_NODES. List all nodes, and calls go straight to their session's owner. */
  nodes?: string | readonly string[]
  /** An API token with the role `backend`. Without this option it is BATON_TOKEN; `undefined` is an error. Never give it to a page. */
  token?: string
}

/**
 * Returns a client with the rights of an API token. It connects when it is used, and has nothing to close. It throws a TypeError
 * without nodes or without a token. To act as a user, call `connect` of baton-sdk/client instead.
 */
export function backEnd(options: BackEndOptions = {}): BackEnd {
  return new BackEnd(options)
}

/** The client of a back end. Its handles use HTTP, and no `authorize` limits them. */
export class BackEnd extends BaseClient {
  readonly #token: string

  constructor(options: BackEndOptions) {
    if ('credentials' in options)
      throw new TypeError('a back end takes no credentials: to act as a user, call connect of baton-sdk/client')
    const env = (globalThis as { process?: { env?: Record<string, string | undefined> } }).process?.env
    const nodes = options.nodes ?? env?.BATON_NODES
    const token = ('token' in options ? options.token : env?.BATON_TOKEN)?.trim()
    if (!nodes) throw new TypeError('set nodes or BATON_NODES to URLs such as http://127.0.0.1:7400')
    if (!token)
      throw new TypeError(
        `set ${'token' in options ? 'token' : 'BATON_TOKEN'} to a token from \`baton token create NAME\``,
      )
    super(nodes, { token }, options)
    this.#token = token
    this.shared.http.router = new Owners(this.shared.http.nodes)
  }

  /**
   * Disconnects a user from all sessions, and refuses the user's credentials that were issued until now. It needs an API
   * token without a prefix, and with the permission `close`.
   */
  revoke(identity: string, options: RevokeOptions = {}): Promise<Revoked> {
    return Session.request(this.shared, this.#token, '/v1/revocations', options, {
      identity,
      for_s: options.forSeconds,
    })
  }
}
