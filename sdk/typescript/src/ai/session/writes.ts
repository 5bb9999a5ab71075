// The handlers that write to a chat's history for the task that generates an answer, and for `importChat`. Pages cannot
// call them.
import { AppError } from '../../index.js'
import type { Chunk } from '../chunks.js'
import type { Appendix } from '../transfer.js'
import { abandonCalls } from './answers.js'
import { addChunks, addMessage } from './history.js'
import { answerRunning, checkId } from './requests.js'
import type { ChatTx, StepUsage } from './schema.js'

/** The input of the call `save`, which appends `chunks` to the running answer. `at` must equal the number of chunks stored so far. */
export interface Save {
  at: number
  chunks: Chunk[]
}

export async function save(tx: ChatTx, { at, chunks }: Save): Promise<void> {
  if (at !== tx.state.length) throw new Error('an earlier part of the answer was not saved')
  await addChunks(tx, chunks)
  tx.push('changed')
}

export function saveUsage(tx: ChatTx, usage: StepUsage): void {
  tx.state.stepUsages.push(usage)
}

export async function append(tx: ChatTx, { id, role, from, items }: Appendix): Promise<void> {
  checkId(id)
  if (tx.task('answer')) throw answerRunning()
  const hasMessage = (await tx.messages.get(tx.state.last))?.id === id
  if (from === 0 ? hasMessage : !hasMessage || from !== tx.state.length)
    throw new AppError('chat_changed', 'the chat has changed during the import: import again')
  if (from === 0) {
    await abandonCalls(tx)
    await addMessage(tx, id, role, items[0] as Chunk)
  }
  await addChunks(tx, items.slice(from === 0 ? 1 : 0) as Chunk[])
  tx.push('changed')
}
