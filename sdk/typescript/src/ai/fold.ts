import { AbstractChat, type ChatInit, type ChatState, type UIMessage, type UIMessageChunk } from 'ai'
import { type Chunk, type Entry, joinDeltas, liveChunks } from './chunks.js'

export type Schemas = Pick<ChatInit<any>, 'dataPartSchemas' | 'messageMetadataSchema'>

/**
 * A marker that `Fold.add` sends after its chunks. When the marker reaches `onData`, the AI SDK has applied all of
 * them.
 */
const barrier = { type: 'data-baton-barrier', data: null, transient: true } as const

class Folder extends AbstractChat<UIMessage> {}

/**
 * Builds an answer's UIMessage from its chunks by feeding them to a chat of the AI SDK. The SDK's only other public
 * way, `readUIMessageStream`, copies the whole message for each chunk.
 */
export class Fold {
  /** The message built so far. `add` changes this object in place. */
  readonly message: UIMessage
  /**
   * The error with which the AI SDK rejected a chunk. All later chunks are then ignored, as in the AI SDK's own chats.
   */
  error: Error | undefined
  #input!: ReadableStreamDefaultController<UIMessageChunk>
  #reached = () => {}

  constructor(id: string, schemas?: Schemas) {
    this.message = { id, role: 'assistant', parts: [] }
    const stream = new ReadableStream<UIMessageChunk>({ start: controller => void (this.#input = controller) })
    const ignore = () => {}
    const state: ChatState<UIMessage> = {
      status: 'ready',
      error: undefined,
      messages: [this.message],
      snapshot: value => value,
      pushMessage: ignore,
      popMessage: ignore,
      replaceMessage: ignore,
    }
    void new Folder({
      ...(schemas as {}),
      state,
      transport: { sendMessages: async () => stream, reconnectToStream: async () => null },
      onData: part => void (part.type === barrier.type && this.#reached()),
      onError: error => {
        this.error = error
        this.#reached()
      },
    }).sendMessage()
  }

  /**
   * Applies chunks to `message`. Applied chunks cannot be undone, so use `liveChunks` first to remove those that a
   * `reset-step` discards. Await each call before the next.
   */
  async add(chunks: readonly Chunk[]): Promise<void> {
    if (this.error) return
    for (const chunk of joinDeltas(chunks)) {
      // Pass copies, because the AI SDK keeps a data chunk as a part of the message, and later changes it in place.
      if (chunk.type === 'part') this.message.parts.push({ ...chunk.part })
      else this.#input.enqueue({ ...chunk } as UIMessageChunk)
    }
    await new Promise<void>(resolve => {
      this.#reached = resolve
      this.#input.enqueue(barrier)
    })
  }
}

/** Builds a UIMessage from its stored content: the chunks of an answer, or the message itself for any other role. */
export async function toMessage({ id, role }: Pick<Entry, 'id' | 'role'>, content: readonly any[]): Promise<UIMessage> {
  if (role !== 'assistant') return content[0]
  const fold = new Fold(id)
  await fold.add(liveChunks(content).map(placed => placed.chunk))
  return fold.message
}
