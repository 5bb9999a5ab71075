// Decides which chunks of earlier attempts are kept when an answer's task is retried.
import { type Chunk, isPreliminary, isResult, liveChunks, type Placed, rewindOf } from '../chunks.js'

/** Returns the chunks that the current task and the failed tasks that it retries have written, without the discarded ones. */
export function ownChunks(chunks: readonly Chunk[]): Placed[] {
  const live = liveChunks(chunks)
  return live.slice(live.findLastIndex(({ chunk }) => chunk.type === 'start' && !chunk.isRetry) + 1)
}

const isStepStart = ({ chunk }: Placed) => chunk.type === 'start-step'
const isOutput = ({ chunk }: Placed) => /^tool-output-(available|error)$/.test(chunk.type) && !isPreliminary(chunk)
const isByProvider = ({ chunk }: Placed) => 'providerExecuted' in chunk && chunk.providerExecuted === true
const showsRun = (placed: Placed) =>
  placed.chunk.type === 'tool-execution-start' || (isOutput(placed) && !isByProvider(placed))

/** Returns the `finish` chunk that follows the model's last step and the last retry, or undefined if there is none. */
export function findFinish(own: readonly Placed[]): Extract<Chunk, { type: 'finish' }> | undefined {
  const last = own.findLast(({ chunk }) => ['finish', 'start', 'start-step'].includes(chunk.type))?.chunk
  return last?.type === 'finish' ? last : undefined
}

export interface Kept {
  chunks: Placed[]
  /**
   * True if the chunks that a retry keeps end in the middle of a model step. This happens if the response was cut off
   * after the model's provider had run a tool itself: the step is then kept up to that tool's result.
   */
  isInStep: boolean
}

/**
 * Given `own`, the chunks from the earlier attempts of an answer's task, returns the prefix that a retry keeps. The
 * rest is generated again. `isInterrupted` means that a tool has started but has no result, and so will run again.
 */
export function keep(own: readonly Placed[], isInterrupted: boolean): Kept {
  const stepAt = own.findLastIndex(isStepStart)
  const step = own.slice(stepAt + 1)
  const upTo = (count: number, isInStep = false) => ({ chunks: own.slice(0, count), isInStep })
  if (stepAt < 0 && !step.some(({ chunk }) => isResult(chunk))) return upTo(0)
  if (isInterrupted)
    return upTo(own.findLastIndex(placed => placed.chunk.type.startsWith('tool-') && !isPreliminary(placed.chunk)) + 1)
  if (stepAt < 0 || step.some(showsRun) || isRefusedStep(step)) return upTo(own.length)
  if (step.some(isOutput)) return upTo(own.findLastIndex(isOutput) + 1, true)
  // Discard the last step. If no step or tool result precedes it, also discard the chunks before it: the function
  // passed to `defineChat` writes those again, and they may differ.
  return upTo(own.slice(0, stepAt).some(placed => isStepStart(placed) || isResult(placed.chunk)) ? stepAt : 0)
}

/**
 * Reports whether the chunks `step` form a finished model step whose tool calls were all invalid or denied. A retry
 * keeps such a step, although no tool has run, and continues with the next one.
 */
function isRefusedStep(step: readonly Placed[]): boolean {
  const count = (type: string) => step.filter(placed => placed.chunk.type === type && !isByProvider(placed)).length
  return (
    count('finish-step') > 0 &&
    count('tool-input-error') + count('tool-output-denied') > 0 &&
    count('tool-input-available') === count('tool-output-denied')
  )
}

/** Returns `text-end` and `reasoning-end` chunks for the parts that the last step has left open. */
export function endOpenParts(kept: readonly Placed[]): Chunk[] {
  const ends = new Map<string, Chunk>()
  for (const { chunk } of kept.slice(kept.findLastIndex(isStepStart) + 1)) {
    if (chunk.type === 'text-start') ends.set(`text-end ${chunk.id}`, { type: 'text-end', id: chunk.id })
    else if (chunk.type === 'reasoning-start')
      ends.set(`reasoning-end ${chunk.id}`, { type: 'reasoning-end', id: chunk.id })
    else if ('id' in chunk) ends.delete(`${chunk.type} ${chunk.id}`)
  }
  return [...ends.values()]
}

/**
 * Returns the JSON of the parts that tools have written in the last step, to detect duplicates when an interrupted tool
 * runs again.
 */
export function partsOfTools(kept: readonly Placed[]): string[] {
  const step = kept.slice(kept.findLastIndex(isStepStart) + 1)
  const first = step.findIndex(({ chunk }) => chunk.type === 'tool-execution-start')
  const isAppended = (chunk: Chunk) => /^(data-|source-|file$)/.test(chunk.type) && !('id' in chunk)
  return step
    .slice(first < 0 ? step.length : first)
    .filter(({ chunk }) => isAppended(chunk))
    .map(({ chunk }) => JSON.stringify(chunk))
}

/** Counts how often a retry has discarded chunks since the last tool result, or since the task began. */
export function countRewinds(chunks: readonly Chunk[]): number {
  const from = chunks.findLastIndex(chunk => chunk.type === 'start' || chunk.type === 'tool-output-available')
  return chunks.slice(from + 1).filter(chunk => rewindOf(chunk) !== undefined).length
}
