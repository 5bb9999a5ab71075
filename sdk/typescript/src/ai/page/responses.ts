import { isToolUIPart, type UIMessage } from 'ai'
import { chunkForResponse, isWaiting, type OpenCall, type ToolResponse, unstoredText } from '../calls.js'
import { fullCodes, type Split, splitValue } from '../files.js'
import type { FileCache } from './file-cache.js'
import { hasCode, type Link } from './link.js'
import type { Mirror } from './mirror.js'
import type { Transcript } from './transcript.js'

interface Pending {
  transcript: Transcript
  at: number
  response: ToolResponse
  body: unknown
  split?: Split<ToolResponse>
}

/**
 * Holds a page's tool approvals and results until the session has them. They are not sent while the answer is running.
 */
export class Responses {
  #pending: Pending[] = []

  constructor(
    private readonly link: Link,
    private readonly mirror: Mirror,
    private readonly files: FileCache,
  ) {}

  /**
   * The next tool approval or result to send, or undefined if there is none or the answer is still running. Reading
   * this property also drops responses that are no longer needed, as when another tab has answered the tool call.
   */
  get next(): Pending | undefined {
    const { last, status } = this.mirror
    this.#pending = this.#pending.filter(({ transcript, at, response }) => {
      const call = transcript === last ? last.calls.find(open => open.at === at) : undefined
      return call && (status.running || chunkForResponse(call, response))
    })
    return status.running ? undefined : this.#pending[0]
  }

  /**
   * Whether this page has an approval or result ready for every tool call that waits for one, so that the answer will
   * continue once they are sent.
   */
  get areComplete(): boolean {
    return this.next !== undefined && this.mirror.last!.calls.filter(isWaiting).every(call => this.has(call))
  }

  has(call: OpenCall): boolean {
    return this.#pending.some(({ transcript, at }) => transcript === this.mirror.last && at === call.at)
  }

  /**
   * Queues a response to an open tool call of the last answer. Further responses to the same call are ignored. `body`
   * is the application's custom request data, which is sent with the response.
   */
  add(call: OpenCall, response: ToolResponse, body: unknown): void {
    if (!this.has(call)) this.#pending.push({ transcript: this.mirror.last!, at: call.at, response, body })
  }

  drop(pending: Pending): void {
    this.#pending = this.#pending.filter(other => other !== pending)
  }

  /**
   * Handles a response that the session has refused. A tool result that cannot be stored is replaced by an error text,
   * because the model must learn that the tool has run. Returns true in that case. Otherwise drops the response, and
   * returns false.
   */
  fail(pending: Pending, error: Error): boolean {
    const { toolCallId, approved, errorText } = pending.response
    const isResult = approved === undefined && errorText === undefined
    const isReplaced = isResult && hasCode(error, 'too_large', 'bad_payload', ...fullCodes)
    if (isReplaced)
      Object.assign(pending, {
        response: { toolCallId, errorText: unstoredText(error) },
        body: undefined,
        split: undefined,
      })
    else this.drop(pending)
    return isReplaced
  }

  async send(pending: Pending): Promise<void> {
    const { transcript, response, body } = pending
    if (!pending.split) {
      // Move data into files until the tool response fits in 700 KiB. The same request must also carry `body`, of up to
      // 256 KiB.
      const split = splitValue(response, 700 << 10)
      await this.files.store(split.files)
      pending.split = split
    }
    try {
      await this.link.session.call('respond', {
        id: transcript.entry.id,
        seen: pending.at + 1,
        responses: [pending.split.item],
        body,
      })
    } catch (error) {
      // Ignore the errors that mean that the response is no longer needed: another tab has sent a new message
      // (`not_last`), or has already answered the tool call (`not_waiting`).
      if (!hasCode(error, 'not_last', 'not_waiting')) throw error
    }
  }

  /** Returns the transcript's message with the unsent tool approvals and results applied, so that the page shows them at once. */
  show(transcript: Transcript): UIMessage {
    const message = transcript.message!
    const pending = this.#pending.filter(other => other.transcript === transcript)
    if (pending.length === 0) return message
    const parts = [...message.parts]
    for (const {
      response: { toolCallId, approved, reason, output, errorText },
    } of pending) {
      const index = parts.findLastIndex(part => isToolUIPart(part) && part.toolCallId === toolCallId)
      const part: any = parts[index]
      if (!part) continue
      if (approved !== undefined)
        parts[index] = { ...part, state: 'approval-responded', approval: { ...part.approval, approved, reason } }
      else
        parts[index] =
          errorText === undefined
            ? { ...part, state: 'output-available', output }
            : { ...part, state: 'output-error', errorText }
    }
    return { ...message, parts }
  }
}
