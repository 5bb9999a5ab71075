// Calls the app's `onAnswerEnd` whenever the task `answer` ends. Code that cancels the task must go through this
// module.
import { generateId, type LanguageModelUsage } from 'ai'
import type { ChatTx, StepUsage } from './schema.js'

/** Token counts, summed over steps of the model. A count that the provider does not report is 0. */
export interface Usage {
  inputTokens: number
  inputTokenDetails: { noCacheTokens: number; cacheReadTokens: number; cacheWriteTokens: number }
  outputTokens: number
  outputTokenDetails: { textTokens: number; reasoningTokens: number }
  totalTokens: number
}

export interface AnswerEnd {
  /** The id of the answer's message. An answer that continues, as after an approval, ends again with the same id. */
  id: string
  /** The identity of the user who requested the answer, or '' if the caller had no identity. */
  identity: string
  /**
   * How the answer has ended. `waiting` means that it needs an approval or a tool result from a page. `stopped`
   * includes answers that a user removed or replaced.
   */
  outcome: 'finished' | 'waiting' | 'stopped' | 'failed'
  /** The text that pages show for an answer that has failed. */
  error?: string | undefined
  /**
   * The tokens of the model steps finished since the previous `onAnswerEnd`, including steps whose output was discarded
   * after a crash.
   */
  usage: Usage
}

export type EndHook = (tx: ChatTx, end: AnswerEnd) => unknown

export class Ends {
  constructor(private readonly hook: EndHook | undefined) {}

  /** Cancels the task of the last answer, and reports whether it was running. */
  async cancel(tx: ChatTx): Promise<boolean> {
    const wasRunning = tx.cancelTask('answer')
    if (wasRunning) await this.report(tx, 'stopped')
    return wasRunning
  }

  /** Calls the app's `onAnswerEnd` hook for the last answer, within the transaction `tx`. */
  async report(tx: ChatTx, outcome: AnswerEnd['outcome']): Promise<void> {
    const end = await takeEnd(tx, outcome)
    await this.hook?.(tx, end)
  }

  /**
   * Runs `onAnswerEnd` later, from the alarm `answerEnd`. Use it in transactions that must commit even if the hook
   * fails.
   */
  async reportLater(tx: ChatTx, outcome: AnswerEnd['outcome']): Promise<void> {
    const end = await takeEnd(tx, outcome)
    if (!this.hook) return
    const key = generateId()
    tx.state.postponedEnds[key] = end
    tx.setAlarm('answerEnd', { afterMs: 0, key })
  }

  /** Runs `onAnswerEnd` for an end that `reportLater` has stored. */
  async reportPostponed(tx: ChatTx, key: string): Promise<void> {
    const end = tx.state.postponedEnds[key]
    delete tx.state.postponedEnds[key]
    if (end) await this.hook?.(tx, end)
  }
}

/**
 * Returns the argument of `onAnswerEnd` for the last answer, and clears the token usage in the state, so that it is
 * reported once.
 */
async function takeEnd(tx: ChatTx, outcome: AnswerEnd['outcome']): Promise<AnswerEnd> {
  const { last, asker, error, stepUsages } = tx.state
  const { id } = (await tx.messages.get(last))!
  tx.state.stepUsages = []
  return { id, identity: asker, outcome, ...(error !== null && { error }), usage: addUp(stepUsages) }
}

function addUp(steps: readonly StepUsage[]): Usage {
  const sum = (count: (usage: LanguageModelUsage) => number | undefined) =>
    steps.reduce((total, { usage }) => total + (count(usage) ?? 0), 0)
  return {
    inputTokens: sum(usage => usage.inputTokens),
    inputTokenDetails: {
      noCacheTokens: sum(usage => usage.inputTokenDetails.noCacheTokens),
      cacheReadTokens: sum(usage => usage.inputTokenDetails.cacheReadTokens),
      cacheWriteTokens: sum(usage => usage.inputTokenDetails.cacheWriteTokens),
    },
    outputTokens: sum(usage => usage.outputTokens),
    outputTokenDetails: {
      textTokens: sum(usage => usage.outputTokenDetails.textTokens),
      reasoningTokens: sum(usage => usage.outputTokenDetails.reasoningTokens),
    },
    totalTokens: sum(usage => usage.totalTokens),
  }
}
