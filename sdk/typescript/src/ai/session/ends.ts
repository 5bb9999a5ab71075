// Tells the app of the end of each run of the task `answer`. Whatever cancels that task must do so here.
import { generateId, type LanguageModelUsage } from 'ai'
import type { ChatTx, StepUsage } from './schema.js'

/** The tokens of some steps of the model. A count that the provider does not report is 0. */
export interface Usage {
  inputTokens: number
  inputTokenDetails: { noCacheTokens: number; cacheReadTokens: number; cacheWriteTokens: number }
  outputTokens: number
  outputTokenDetails: { textTokens: number; reasoningTokens: number }
  totalTokens: number
}

export interface AnswerEnd {
  /** The id of the answer's message. An answer that goes on, as after an approval, ends again with the same id. */
  id: string
  /** The user who has asked, or the empty string. */
  identity: string
  /** An answer is `waiting` for an approval or a page's tool. It is also `stopped` if a user removes or replaces it. */
  outcome: 'finished' | 'waiting' | 'stopped' | 'failed'
  /** The text that pages show for an answer that has failed. */
  error?: string | undefined
  /** The sum of the steps that the model has finished since the last end, also of those that a crash has taken back. */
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

  /** Runs the hook in this transaction. */
  async report(tx: ChatTx, outcome: AnswerEnd['outcome']): Promise<void> {
    const end = await takeEnd(tx, outcome)
    await this.hook?.(tx, end)
  }

  /** Leaves the hook to the alarm `answerEnd`, because this transaction must succeed even if the hook cannot. */
  async reportLater(tx: ChatTx, outcome: AnswerEnd['outcome']): Promise<void> {
    const end = await takeEnd(tx, outcome)
    if (this.hook) tx.setAlarm('answerEnd', { afterMs: 0, key: generateId(), input: end })
  }
}

/** Describes the end of the last answer, and takes its usage out of the state. */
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
