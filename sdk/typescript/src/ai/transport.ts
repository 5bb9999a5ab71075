import { type ChatTransport, isToolUIPart, type UIMessage, type UIMessageChunk } from 'ai'
import type { ChatSession } from '../ai.js'
import type { Session } from '../client.js'
import { isResult, joinDeltas, type Progress } from './chunks.js'
import { ChatReader } from './reader.js'
import type { ToolResponse } from './resume.js'

type SendOptions<M extends UIMessage> = Parameters<ChatTransport<M>['sendMessages']>[0]

/**
 * Connects a chat of the AI SDK to a session of `defineChat`. It sends only what is new. Its streams go on through moves, deploys and
 * crashes, and end only with their answer. Aborting one does not stop the answer: `stop` does.
 */
export class BatonTransport<M extends UIMessage = UIMessage> implements ChatTransport<M> {
  readonly resumeStreamIsReplay = true
  readonly reader: ChatReader
  /** How many items of each message the chat has got, by the message's number. */
  readonly shown = new Map<number, number>()

  /** Is called when the chat may have responses that the session has refused. */
  onrefused = (): void => {}

  constructor(readonly session: Session<ChatSession>) { this.reader = new ChatReader(session) }

  /** Reports whether the page has approvals or results of tools that the session lacks. Pass it as `sendAutomaticallyWhen`. */
  hasResponses = ({ messages }: { messages: M[] }): boolean => messages.slice(-1).some(last => newResponses(last, this.reader.answer(last.id)).length > 0)

  async sendMessages({ messages, trigger, messageId, body, abortSignal: signal }: SendOptions<M>): Promise<ReadableStream<UIMessageChunk>> {
    const last = messages.at(-1)
    if (!last) throw new TypeError('there is no message to answer')
    if (last.role === 'user') {
      const replaces = trigger === 'regenerate-message' || messageId !== undefined
      return this.#stream(await this.session.call('send', { message: last, replaces, body }), 0, signal)
    }
    const [entry] = (await this.reader.entries(1, undefined, signal)).value
    if (entry && !this.shown.has(entry.number)) await this.reader.catchUp(entry.number, signal)
    const seen = entry ? this.shown.get(entry.number) ?? this.reader.content(entry.number).length : 0
    try {
      return this.#stream(await this.session.call('respond', { id: last.id, seen, responses: newResponses(last, this.reader.answer(last.id)), body }), seen, signal)
    } catch (error) {
      if (entry) this.shown.delete(entry.number)
      this.onrefused()
      throw error
    }
  }

  /** Replays the last answer, also if it has ended meanwhile. It resolves to null if the chat has all of it. */
  async reconnectToStream({ abortSignal }: { abortSignal?: AbortSignal }): Promise<ReadableStream<UIMessageChunk> | null> {
    const [entry] = (await this.reader.entries(1, undefined, abortSignal)).value
    if (!entry) return null
    const { running } = await this.reader.catchUp(entry.number, abortSignal)
    return !running && this.shown.get(entry.number) === this.reader.content(entry.number).length ? null : this.#stream(entry.number, 0, abortSignal)
  }

  /** Stops the answer for all tabs. What it has so far stays. */
  async stop(): Promise<void> { await this.session.call('stop') }

  #stream(number: number, from: number, abortSignal: AbortSignal | undefined): ReadableStream<UIMessageChunk> {
    const ended = new AbortController(), chunks = this.#follow(number, from, ended.signal)
    abortSignal?.addEventListener('abort', () => ended.abort())
    return new ReadableStream({
      async pull(controller) {
        const { done, value } = await chunks.next()
        if (done) controller.close()
        else for (const chunk of value) controller.enqueue(chunk)
      },
      cancel: () => ended.abort(),
    })
  }

  async *#follow(number: number, from: number, signal: AbortSignal): AsyncGenerator<UIMessageChunk[], void> {
    const { reader } = this, content = reader.content(number)
    const take = () => [joinDeltas(structuredClone(content.slice(from, from = content.length)))].filter(chunks => chunks.length > 0)
    this.shown.delete(number)
    let status = await reader.catchUp(number, signal)
    yield* take()
    for await (const event of status.running ? this.session.pushes({ after: status.lastPush, signal }) : []) {
      const progress: Progress | undefined = event.type === 'push' && event.topic === 'answer' ? event.value.value : undefined
      if (progress?.number !== number || !reader.add(number, progress.at, progress.chunks)) status = await reader.catchUp(number, signal)
      yield* take()
      if (!status.running || reader.content(number) !== content) break
    }
    signal.throwIfAborted()
    if (status.running) throw new Error('the chat was closed, or restored from a backup')
    this.shown.set(number, from)
    if (status.error !== null) yield [{ type: 'error', errorText: status.error }]
  }
}

/** Returns what a page has added to the tool calls of an answer, beyond its stored chunks. */
function newResponses({ parts }: UIMessage, stored: readonly UIMessageChunk[]): ToolResponse[] {
  return parts.filter(isToolUIPart).flatMap((part): ToolResponse | [] => {
    const { toolCallId } = part
    if (stored.some(chunk => isResult(chunk) && chunk.toolCallId === toolCallId)) return []
    if (part.state === 'output-error') return { toolCallId, errorText: part.errorText }
    if (part.state === 'output-available' && !part.preliminary) return { toolCallId, output: part.output }
    if (part.state !== 'approval-responded' || stored.some(chunk => chunk.type === 'tool-approval-response' && chunk.approvalId === part.approval.id)) return []
    return { toolCallId, approved: part.approval.approved, reason: part.approval.reason }
  })
}
