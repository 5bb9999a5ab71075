import { Chat } from '@ai-sdk/react'
import type { UIMessage } from 'ai'
import { useEffect, useMemo, useRef } from 'react'
import type { Client } from '../client.js'
import { ChatController, type ChatControllerOptions } from './page/controller.js'

export interface BatonChatOptions<M extends UIMessage> extends ChatControllerOptions<M> {
  /** Generates the id for each new user message. The default is the AI SDK's generator. */
  generateId?: () => string
}

/**
 * An AI SDK `Chat` for React whose messages are stored in a Baton session. The members that it adds, such as
 * `loadOlder`, are documented at `ChatController`.
 */
export class BatonChat<M extends UIMessage = UIMessage> extends Chat<M> {
  readonly #controller: ChatController<M>
  readonly loadOlder: ChatController['loadOlder']
  readonly loadFile: ChatController['loadFile']
  readonly removeMessages: ChatController['removeMessages']
  readonly clear: ChatController['clear']
  readonly errorOf: ChatController['errorOf']

  constructor(client: Pick<Client, 'session'>, id: string, options: BatonChatOptions<M> = {}) {
    super({ id, generateId: options.generateId })
    const unsupported = ['messages', 'transport'].find(name => name in options)
    if (unsupported)
      throw new TypeError(`a chat of Baton has no option "${unsupported}": its messages come from the session`)
    const controller = (this.#controller = new ChatController(this, client, options))
    this.loadOlder = controller.loadOlder
    this.loadFile = controller.loadFile
    this.removeMessages = controller.removeMessages
    this.clear = controller.clear
    this.errorOf = controller.errorOf
  }

  get isLoaded(): boolean {
    return this.#controller.isLoaded
  }
  get hasOlder(): boolean {
    return this.#controller.hasOlder
  }
  get queue(): M[] {
    return this.#controller.queue
  }

  follow(): () => void {
    return this.#controller.follow()
  }
}

/**
 * A React hook that returns the chat stored in the session `id`. Pass the result to `useChat({ chat })`. Callbacks in
 * `options` may change with each render. The other options are read again only when `client` or `id` changes.
 */
export function useBatonChat<M extends UIMessage = UIMessage>(
  client: Pick<Client, 'session'>,
  id: string,
  options?: BatonChatOptions<M>,
): BatonChat<M> {
  const latest = useRef(options)
  useEffect(() => {
    latest.current = options
  })
  const chat = useMemo(
    () =>
      new BatonChat<M>(client, id, {
        ...options,
        onData: part => latest.current?.onData?.(part),
        onError: error => latest.current?.onError?.(error),
        onFinish: event => latest.current?.onFinish?.(event),
        onToolCall: event => latest.current?.onToolCall?.(event),
      }),
    [client, id],
  )
  useEffect(() => chat.follow(), [chat])
  return chat
}
