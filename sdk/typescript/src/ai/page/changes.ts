// Compares the list that a page passes to `setMessages` with the stored messages, to find the intended change.
import { isDeepEqualData, isToolUIPart, type UIMessage } from 'ai'
import { throughJSON } from '../chunks.js'

type Part = UIMessage['parts'][number]

/** How a page's list of messages differs from the stored ones. */
export interface Change {
  /** The stored messages that are missing or modified in the page's list. */
  omitted: UIMessage[]
  /** True if `omitted` are the last messages of the chat. If false, `omitted` has at most one message. */
  isCut: boolean
  /** The user messages that the page's list adds after the stored messages. */
  added: UIMessage[]
}

/**
 * Returns how `list` differs from `stored`, or undefined if a page may not make that change. `isUnchanged` compares a
 * message of the list with the stored message that has the same id.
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
 * Reports whether the messages are a question and its empty answer. After an early stop, assistant-ui moves such a question back into its
 * input field. But it empties that field when it sees the answer once more, so the question must stay in the chat.
 */
export function isStoppedQuestion(messages: readonly UIMessage[]): boolean {
  return messages.length === 2 && messages[1]!.parts.every(part => part.type === 'step-start')
}

/**
 * Reports whether `message` equals `original`, ignoring open tool calls that it marks as failed or denied. UI libraries
 * mark them so before they send a new message, and the session ends those calls anyway when that message arrives.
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
