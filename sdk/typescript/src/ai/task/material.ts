// Reads the state and the messages that an answer's prompt is built from, within the app's memory budget.
import { AppError } from '../../index.js'
import type { Chunk, Entry } from '../chunks.js'
import { type FileRef, filesOf, type HasFiles, piecesIn } from '../files.js'
import { readPieceBytes } from '../session/files.js'
import { readContent, readEntries } from '../session/history.js'
import type { AnswerTask } from './answer.js'
import { type Lease, promptBudget, smallPromptBytes } from './budget.js'

/**
 * The size limit of the history in a prompt, including files. Older messages beyond it are left out, but never the last
 * question.
 */
const historyBytesMax = 128 << 20
/**
 * The estimated memory of each parsed JSON value, in addition to its text. A list of empty objects takes twenty times
 * the size of its JSON.
 */
const valueOverheadBytes = 24

/** A message as it is stored: its metadata, and its content, in which large values are still placeholders that refer to files. */
export interface StoredMessage {
  entry: Entry
  items: HasFiles[]
}

export interface Material {
  state: Awaited<ReturnType<AnswerTask['state']>>
  /** `entry` is the metadata of the answer being written, and `saved` holds the chunks of it that are already stored. */
  entry: Entry
  saved: Chunk[]
  /**
   * The messages that precede the answer, oldest first. If the history was truncated, leading assistant messages are
   * dropped too, so that the prompt does not begin with an answer whose question is missing.
   */
  earlier: StoredMessage[]
}

/**
 * Reserves memory for the prompt of the chat's last answer, and reads that answer with up to `count` earlier messages.
 * The memory is charged to `user` until the caller releases the returned `lease`. Throws `prompt_too_large`, or the
 * signal's reason after an abort.
 */
export async function reserveMaterial(
  task: AnswerTask,
  user: string,
  count: number,
  signal: AbortSignal,
): Promise<{ material: Material; lease: Lease }> {
  // Most prompts fit the small first reservation. A larger prompt is only measured by the first read, and read again
  // with enough memory.
  for (let allowed = smallPromptBytes; ;) {
    const lease = await promptBudget.acquire(user, allowed, signal)
    const reader = new MaterialReader(task, allowed)
    const material = await reader.read(count).catch(error => {
      lease.release()
      throw error
    })
    if (material) {
      lease.shrink(reader.cost)
      return { material, lease }
    }
    lease.release()
    allowed = reader.cost
    if (allowed > promptBudget.promptBytesMax) throw tooLarge(task.session, allowed)
  }
}

function tooLarge(session: string, cost: number): AppError {
  console.warn(
    `baton: a prompt of ${JSON.stringify(session)} needs ${cost} bytes or more, and this app's heap allows ${promptBudget.promptBytesMax}: raise --max-old-space-size, or lower history`,
  )
  return new AppError(
    'prompt_too_large',
    'The chat is too large for an answer. Remove messages or files, or begin a new chat.',
    { permanent: true },
  )
}

/**
 * Reads the messages of a prompt, and adds up their memory cost. Once the cost exceeds `allowed` bytes, it only
 * measures, and keeps no more content.
 */
class MaterialReader {
  /** The estimated memory, in bytes, of all that has been read for the prompt so far. */
  cost = 0
  readonly #fileCosts = new Map<string, number>()

  constructor(
    private readonly task: AnswerTask,
    private readonly allowed: number,
  ) {}

  /**
   * Reads the chat's state, the last answer and up to `count` earlier messages. Resolves to undefined if they need more
   * than the reserved memory (`this.allowed` bytes).
   */
  async read(count: number): Promise<Material | undefined> {
    const { task } = this
    const state = await task.state()
    const entry = { number: state.last, ...(await task.messages.get(state.last))! }
    this.cost += costOf(JSON.stringify(state))
    const saved = (await this.#readMessage(entry, Infinity))!.items as Chunk[]
    const earlier = await this.#readEarlier(entry, count)
    return this.cost > this.allowed ? undefined : { state, entry, saved, earlier }
  }

  async #readEarlier(answer: Entry, count: number): Promise<StoredMessage[]> {
    const taken: StoredMessage[] = []
    let bytes = 0
    for (const entry of (await readEntries(this.task, answer.prev, count)).reverse()) {
      if (this.cost > promptBudget.promptBytesMax) break
      const message = await this.#readMessage(entry, bytes === 0 ? Infinity : historyBytesMax - bytes)
      if (!message) break
      bytes += message.bytes
      if (message.items.length > 0) taken.unshift({ entry, items: message.items })
    }
    while (taken.length > 1 && taken[0]!.entry.role === 'assistant' && taken[0]!.entry.prev > 0) taken.shift()
    return taken
  }

  /**
   * Reads a message, and adds its memory to `cost`. If the message and its files exceed `bytesMax`, adds nothing and
   * resolves to undefined.
   */
  async #readMessage(entry: Entry, bytesMax: number): Promise<{ items: HasFiles[]; bytes: number } | undefined> {
    let items: HasFiles[] = []
    let bytes = 0
    let cost = this.cost
    for (let from = 0, more = true; more && cost <= promptBudget.promptBytesMax;) {
      const page = await readContent(this.task, entry.number, from)
      const text = page.items.length > 0 ? JSON.stringify(page.items) : ''
      const files = page.items.flatMap(filesOf)
      bytes += files.reduce((sum, ref) => sum + ref.size, text.length)
      if (bytes > bytesMax) return undefined
      cost += costOf(text)
      for (const ref of files) cost += await this.#costOfFile(ref)
      items = cost > this.allowed ? [] : items.concat(page.items)
      from += page.items.length
      more = page.more
    }
    this.cost = cost
    return { items, bytes }
  }

  /**
   * Estimates a file's memory in bytes. It is charged for each reference to the file, because a provider encodes the
   * file each time.
   */
  async #costOfFile({ id, size, isJSON }: FileRef): Promise<number> {
    if (!isJSON) return size
    if (!this.#fileCosts.has(id)) {
      let cost = 0
      for (let index = 0; index < piecesIn(size); index++) {
        cost += costOf(Buffer.from((await readPieceBytes(this.task, id, index)) ?? []).toString('latin1'))
      }
      this.#fileCosts.set(id, cost)
    }
    return this.#fileCosts.get(id)!
  }
}

/** Estimates how many bytes of memory a JSON text takes after parsing. */
function costOf(json: string): number {
  let values = 0
  for (const marks = /[,[{]/g; marks.test(json);) values++
  return json.length + values * valueOverheadBytes
}
