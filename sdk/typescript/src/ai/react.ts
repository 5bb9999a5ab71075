import { Chat } from '@ai-sdk/react'
import type { ChatInit, UIMessage } from 'ai'
import { useEffect, useMemo } from 'react'
import type { ChatSession } from '../ai.js'
import type { Client } from '../client.js'
import { ChatFollower } from './follower.js'
import { BatonTransport } from './transport.js'

export interface BatonChatOptions<M extends UIMessage> extends Omit<ChatInit<M>, 'id' | 'messages' | 'transport' | 'sendAutomaticallyWhen'> {
  /** How many messages to load at first, and with each `loadOlder`. The default is 20. */
  pageSize?: number
}

/** A chat of the AI SDK whose messages are those of a session. Its `stop` stops the answer for all tabs. */
export class BatonChat<M extends UIMessage = UIMessage> extends Chat<M> {
  readonly #follower: ChatFollower<M>
  readonly #stopStream: () => Promise<void>
  readonly #onError: ((error: Error) => void) | undefined

  constructor(client: Client, id: string, { pageSize, ...init }: BatonChatOptions<M> = {}) {
    const transport = new BatonTransport<M>(client.session<ChatSession>(id))
    super({ ...init, id, transport, sendAutomaticallyWhen: transport.hasResponses })
    this.#follower = new ChatFollower(this, transport, pageSize)
    this.#onError = init.onError
    this.#stopStream = this.stop
    this.stop = () => transport.stop().finally(this.#stopStream)
  }

  /** Reports whether `loadOlder` would add messages. */
  get hasOlder(): boolean { return this.#follower.hasOlder }

  loadOlder = (): Promise<void> => this.#follower.loadOlder()

  /** Loads the messages and follows the session, until the returned function is called. That leaves a running answer alone. */
  follow(): () => void {
    const ended = new AbortController()
    this.#follower.follow(ended.signal).catch(error => {
      if (ended.signal.aborted) return
      this.setStatus({ status: 'error', error })
      this.#onError?.(error)
    })
    return () => {
      ended.abort()
      void this.#stopStream()
    }
  }
}

/** Returns the chat of a session for `useChat({ chat })`. `options` are read only when `client` or `id` changes. */
export function useBatonChat<M extends UIMessage = UIMessage>(client: Client, id: string, options?: BatonChatOptions<M>): BatonChat<M> {
  const chat = useMemo(() => new BatonChat<M>(client, id, options), [client, id])
  useEffect(() => chat.follow(), [chat])
  return chat
}
