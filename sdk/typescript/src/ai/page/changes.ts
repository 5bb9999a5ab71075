// Compares the list that a page passes to `setMessages` with the stored messages, to find the intended change.
import { isDeepEqualData, isToolUIPart, type UIMessage } from 'ai'
import { throughJSON } from '../chunks.js'

type Part = UIMessage['parts'][number]

/** How a page's list of messages differs from the stored ones. */
export interface Change {
  /** The stored messages that are missing or modified in the page's list. */
  omitted: UIMessage[]
  /**
   * True if the page's list cuts off the end of the chat, so that `omitted` holds the chat's last messages. If false,
   * `omitted` is empty, or holds one message from earlier in the chat.
   */
  isCut: boolean
  /** The user messages that the page's list adds after the stored messages. */
  added: UIMessage[]
}

/**
 * Returns how `list`, the argument of `setMessages`, differs from the `stored` messages. A page may remove one message,
 * cut off the end of the chat, and append user messages. For any other change the result is undefined. `isUnchanged`
 * compares a message of `list` with the stored message that has the same id.
 */
export function findChange(
  stored: readonly UIMessage[],
  list: readonly UIMessage[],
  isUnchanged: (message: UIMessage, original: UIMessage) => boolean,
): Change | undefined {
  const omitted: UIMessage[] = []
  let kept = 0
  for (const original of stored) {
    const message = list[kept]
    if (message?.id === original.id && isUnchanged(message, original)) kept++
    else omitted.push(original)
  }
  const added = list.slice(kept)
  const isCut = omitted.length > 0 && omitted[0] === stored[kept]
  const isMoved = added.some(({ id }) => stored.some(original => original.id === id))
  if (added.some(message => message.role !== 'user')) return undefined
  return isCut || (omitted.length <= 1 && !isMoved) ? { omitted, isCut, added } : undefined
}

/**
 * Reports whether `messages` are a question and an answer that was stopped before it had any content. The library
 * assistant-ui drops such a pair with `setMessages`, and moves the question back into its input field. That is not
 * reported as an error. Nor is the pair deleted: the library clears the field when the answer is rendered again, so the
 * question would be lost.
 */
export function isStoppedQuestion(messages: readonly UIMessage[]): boolean {
  return messages.length === 2 && messages[1]!.parts.every(part => part.type === 'step-start')
}

/**
 * Reports whether `message` equals `original`, except that `message` may mark unanswered tool calls as failed or
 * denied. UI libraries make that change before they send a new message. It can be ignored, because the session ends
 * those calls anyway when the new message arrives.
 */
export function isEquivalent(message: UIMessage, original: UIMessage): boolean {
  const parts = message.parts.map((part, i) => (endsOpenCall(part, original.parts[i]) ? original.parts[i] : part))
  return isDeepEqualData(throughJSON({ ...message, parts }), throughJSON(original))
}

function endsOpenCall(part: Part, original: Part | undefined): boolean {
  if (!original || !isToolUIPart(original) || !isToolUIPart(part)) return false
  const isEnded = part.state === 'output-error' || part.state === 'output-denied'
  return isEnded && part.toolCallId === original.toolCallId && !original.state.startsWith('output-')
}
