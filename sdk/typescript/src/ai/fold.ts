import { AbstractChat, type ChatInit, type ChatState, type UIMessage, type UIMessageChunk } from 'ai'
import { type Chunk, type Entry, joinDeltas, liveChunks } from './chunks.js'

export type Schemas = Pick<ChatInit<any>, 'dataPartSchemas' | 'messageMetadataSchema'>

/** A data part that tells when the chunks before it are in the message. */
const barrier = { type: 'data-baton-barrier', data: null, transient: true } as const

class Folder extends AbstractChat<UIMessage> {}

/**
 * Builds an answer from its chunks, with the AI SDK's own code. That code is public only as a chat, or as `readUIMessageStream`,
 * which copies the whole message for each chunk.
 */
export class Fold {
  /** Changes in place. */
  readonly message: UIMessage
  /** Why the AI SDK has refused a chunk. The later ones are then ignored, as they are in its chats. */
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

  /** Adds chunks of which none takes others back. Await each call before the next. */
  async add(chunks: readonly Chunk[]): Promise<void> {
    if (this.error) return
    for (const chunk of joinDeltas(chunks)) {
      // The AI SDK makes a data chunk a part, and changes it later.
      if (chunk.type === 'part') this.message.parts.push({ ...chunk.part })
      else this.#input.enqueue({ ...chunk } as UIMessageChunk)
    }
    await new Promise<void>(resolve => {
      this.#reached = resolve
      this.#input.enqueue(barrier)
    })
  }
}

/** Returns the message that has some content. */
export async function toMessage({ id, role }: Pick<Entry, 'id' | 'role'>, content: readonly any[]): Promise<UIMessage> {
  if (role !== 'assistant') return content[0]
  const fold = new Fold(id)
  await fold.add(liveChunks(content).map(placed => placed.chunk))
  return fold.message
}
