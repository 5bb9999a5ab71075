// Finds out what a page means with `setMessages`.
import { isDeepEqualData, isToolUIPart, type UIMessage } from 'ai'
import { throughJSON } from '../chunks.js'

type Part = UIMessage['parts'][number]

/** How a page's list of messages differs from the stored ones. */
export interface Change {
  /** The stored messages that the list lacks, or has in another form. */
  omitted: UIMessage[]
  /** The omitted messages are the end of the chat. Otherwise there is at most one. */
  isCut: boolean
  /** The user's messages that follow the stored ones. */
  added: UIMessage[]
}

/** Returns the change, or undefined if a page may not make it. `isUnchanged` gets a message of the list and the stored one with its id. */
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
 * Reports whether a message equals the original, but for errors that it gives to open tool calls. Libraries set such errors before
 * they send a message. They can be ignored, because the session ends the open calls when it gets that message.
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
