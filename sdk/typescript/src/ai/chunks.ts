// An answer is a sequence of the AI SDK's UI message chunks, which only grows. Apps and pages fold it with the AI SDK's own code.
import { readUIMessageStream, type UIMessage, type UIMessageChunk } from 'ai'

/** What the history keeps of each message, beside its content. `prev` is the number of the message before it, or 0. */
export interface Entry { number: number; id: string; role: 'user' | 'assistant'; prev: number }

/** A part of the content of a message: of the one UIMessage of a user, or of the chunks of an answer. */
export interface Content {
  items: any[]
  /** Further items are stored. */
  more: boolean
  /** The answer is being written. */
  running: boolean
  /** Why the answer has ended early. */
  error: string | null
}

/** An output of the task that writes an answer: its chunks from the index `at` on. */
export interface Progress { number: number; at: number; chunks: UIMessageChunk[] }

/** Returns the message that has some content. */
export async function toMessage({ id, role }: Pick<Entry, 'id' | 'role'>, content: readonly any[]): Promise<UIMessage> {
  if (role === 'user') return structuredClone(content[0])
  const chunks = joinDeltas(structuredClone(content))
  // The reader yields a copy of the message for each chunk, but also changes the message that it was given.
  const message: UIMessage = { id, role, parts: [] }
  const stream = new ReadableStream<UIMessageChunk>({
    start(controller) {
      for (const chunk of chunks) controller.enqueue(chunk)
      controller.close()
    },
  })
  await readUIMessageStream({ message, stream }).pipeTo(new WritableStream())
  return message
}

/** Reports whether a chunk ends a tool call. */
export function isResult(chunk: UIMessageChunk): chunk is UIMessageChunk & { toolCallId: string } {
  return /^tool-(output-|input-error)/.test(chunk.type) && !(chunk as { preliminary?: boolean }).preliminary
}

/** Returns chunks in which consecutive deltas of one part are joined. */
export function joinDeltas(chunks: readonly UIMessageChunk[]): UIMessageChunk[] {
  const joined: any[] = []
  for (const chunk of chunks as any[]) {
    const last = joined.at(-1), field = chunk.type === 'tool-input-delta' ? 'inputTextDelta' : 'delta'
    if (chunk.type === last?.type && chunk.type.endsWith('-delta') && chunk.id === last.id && chunk.toolCallId === last.toolCallId && !last.providerMetadata) {
      joined[joined.length - 1] = { ...chunk, [field]: last[field] + chunk[field] }
    } else joined.push(chunk)
  }
  return joined
}
