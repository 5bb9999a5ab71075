import type { ChatInit, ChatOnToolCallCallback, UIMessage } from 'ai'
import { type OpenCall, waitsForResult } from '../calls.js'
import { type Chunk, turnOf } from '../chunks.js'
import { Serial } from './link.js'
import type { Mirror } from './mirror.js'
import type { Transcript } from './transcript.js'

export interface Listeners<M extends UIMessage> extends Pick<ChatInit<M>, 'onData' | 'onError' | 'onFinish'> {
  /** The AI SDK's `onToolCall`, with the id of the `turn` for idempotency keys. All tabs and regenerations have the same. */
  onToolCall?: (event: {
    toolCall: Parameters<ChatOnToolCallCallback<M>>[0]['toolCall'] & { turn: string }
  }) => void | PromiseLike<void>
}

/** A tool call that was passed to the page's `onToolCall`. `at` is the index of its chunk in the answer. */
interface Handled {
  transcript: Transcript
  at: number
  id: string
}

/**
 * Calls the page's callbacks, such as `onData` and `onFinish`, as chunks arrive from the session. A chat of the AI SDK
 * does the same for its stream.
 */
export class Callbacks {
  /** The tool call for which `onToolCall` is running. Only one runs at a time. */
  handling: Handled | undefined
  readonly #handlers = new Serial()
  #handlersLeft = 0
  /** For each answer, the chunk indexes of the tool calls that were already queued for `onToolCall`. */
  readonly #announced = new WeakMap<Transcript, Set<number>>()
  /** The answers that the page has seen running, and for which `onFinish` has not been called yet. */
  readonly #unfinished = new Set<Transcript>()

  /** `onhandled` is called each time the application's `onToolCall` callback finishes, with the exception if that callback threw. */
  constructor(
    private readonly mirror: Mirror,
    private readonly listeners: Listeners<any>,
    private readonly onhandled: (error?: Error) => void,
  ) {}

  get isHandling(): boolean {
    return this.#handlersLeft > 0
  }

  /**
   * Processes the chunks that have arrived since the last `collect`, and queues `onToolCall` for new tool calls.
   * Returns a function that runs `onData`, `onError` and `onFinish`. Call that function with the chat's messages once
   * the page shows them.
   */
  collect(): (messages: UIMessage[]) => void {
    const data: Chunk[] = []
    for (const transcript of this.mirror.transcripts) {
      for (const { at, chunk } of transcript.takeNews()) {
        if (chunk.type === 'start' && transcript.items[at + 1]?.type !== 'part') this.#unfinished.add(transcript)
        if (chunk.type.startsWith('data-')) data.push(chunk)
        if (chunk.type === 'tool-input-available' && chunk.runsInPage === false) this.#announce(transcript, at)
      }
    }
    const { last, status } = this.mirror
    // Run client-side tools only after the answer has stopped running. Until then, a retry after a server crash could
    // discard a tool call whose tool has already run. The loop also covers tool calls that were made while no page was
    // open.
    for (const call of last && status.isOwn && !status.running ? last.calls.filter(waitsForResult) : [])
      this.#announce(last!, call.at)
    const finished = [...this.#unfinished].filter(transcript => transcript !== last || !status.running)
    for (const transcript of finished) this.#unfinished.delete(transcript)
    return messages => {
      for (const chunk of data) this.data(chunk)
      for (const transcript of finished) this.#finish(transcript, messages)
    }
  }

  data(chunk: Chunk): void {
    guard(() => this.listeners.onData?.(chunk as any))
  }

  error(error: Error): void {
    guard(() => this.listeners.onError?.(error))
  }

  /**
   * Returns the unanswered tool call of the last answer whose `toolCallId` is `id`, or undefined. While `onToolCall` is
   * running for that id, only the call being handled matches, so that a slow result never goes to a later call that
   * reuses the id.
   */
  findCall(id: string): OpenCall | undefined {
    const { last } = this.mirror
    const { handling } = this
    return last?.calls.findLast(
      call => call.id === id && (handling?.id !== id || (handling.transcript === last && handling.at === call.at)),
    )
  }

  #announce(transcript: Transcript, at: number): void {
    const announced = this.#announced.get(transcript) ?? new Set()
    if (announced.has(at) || !this.listeners.onToolCall) return
    this.#announced.set(transcript, announced.add(at))
    const chunk: any = transcript.chunkAt(at)
    const { runsInPage, ...toolCall } =
      chunk.type === 'part' ? { toolName: chunk.part.type.slice('tool-'.length), ...chunk.part } : chunk
    this.#handlersLeft++
    void this.#handlers
      .run(async () => {
        // Skip a client-side tool call that is no longer open: another tab may have answered it while it was queued
        // here.
        if (runsInPage !== false && !transcript.calls.some(call => call.at === at)) return
        this.handling = { transcript, at, id: toolCall.toolCallId }
        await this.listeners.onToolCall?.({ toolCall: { ...toolCall, turn: turnOf(transcript.entry) } })
      })
      .then(
        () => undefined,
        (error: Error) => error,
      )
      .then(error => {
        if (this.handling?.transcript === transcript && this.handling.at === at) this.handling = undefined
        this.#handlersLeft--
        this.onhandled(error)
      })
  }

  #finish(transcript: Transcript, messages: UIMessage[]): void {
    const { last, status } = this.mirror
    const text = transcript === last ? status.error : transcript.entry.error
    const error = transcript.foldError ?? (text == null ? undefined : new Error(text))
    const { finishReason, isAbort = false } = transcript.items.findLast(chunk => chunk.type === 'finish') ?? {}
    const isGone = !this.mirror.transcripts.includes(transcript)
    if (error && !isGone) this.error(error)
    const event = {
      message: transcript.message!,
      messages,
      finishReason,
      isAbort: isAbort || isGone,
      isDisconnect: false,
      isError: error !== undefined,
    }
    guard(() => this.listeners.onFinish?.(event))
  }
}

/** Runs a callback of the page and logs any exception, which must not stop the chat. */
function guard(callback: () => void): void {
  try {
    callback()
  } catch (error) {
    console.error(error)
  }
}
