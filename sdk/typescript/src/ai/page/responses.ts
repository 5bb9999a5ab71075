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

/** The approvals and results that a page has given, and that its chat does not have yet. They wait while the answer is running. */
export class Responses {
  #pending: Pending[] = []

  constructor(
    private readonly link: Link,
    private readonly mirror: Mirror,
    private readonly files: FileCache,
  ) {}

  /** Returns the next response to send. It forgets those that their calls no longer need. */
  get next(): Pending | undefined {
    const { last, status } = this.mirror
    this.#pending = this.#pending.filter(({ transcript, at, response }) => {
      const call = transcript === last ? last.calls.find(open => open.at === at) : undefined
      return call && (status.running || chunkForResponse(call, response))
    })
    return status.running ? undefined : this.#pending[0]
  }

  /** Reports whether the answer will go on once the responses have arrived. */
  get areComplete(): boolean {
    return this.next !== undefined && this.mirror.last!.calls.filter(isWaiting).every(call => this.has(call))
  }

  has(call: OpenCall): boolean {
    return this.#pending.some(({ transcript, at }) => transcript === this.mirror.last && at === call.at)
  }

  /** Adds a response to an open call of the last answer. The first one counts. */
  add(call: OpenCall, response: ToolResponse, body: unknown): void {
    if (!this.has(call)) this.#pending.push({ transcript: this.mirror.last!, at: call.at, response, body })
  }

  drop(pending: Pending): void {
    this.#pending = this.#pending.filter(other => other !== pending)
  }

  /**
   * Handles a response that was refused, and reports whether the answer goes on nevertheless. It does after a result, because the model
   * must learn that the tool has run.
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
      const split = splitValue(response, 700 << 10) // the rest is for the body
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
      if (!hasCode(error, 'not_last', 'not_waiting')) throw error // another tab was first
    }
  }

  /** Returns the last answer as it is with the responses. */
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
