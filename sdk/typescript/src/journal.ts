// A task's journal stores the outcomes of its steps and waits. Each key is one of these prefixes, followed by the name
// of the step or wait.
import type { Channel } from './collections.js'
import type { StepOutcome } from './context.js'
import type { JournalEntry, Page } from './protocol.js'
import { InvalidValueError } from './refusals.js'

export const stepPrefix = 'step:'
export const waitPrefix = 'wait:'

/** Throws unless `name` is a string of valid Unicode. The node checks its length. */
export function checkStepName(name: string): void {
  if (typeof name !== 'string' || /\p{Surrogate}/u.test(name))
    throw new InvalidValueError("the name of a step or a wait is a string of valid Unicode, such as 'charge'")
}

export function keyOfName(prefix: typeof stepPrefix | typeof waitPrefix, name: string): string {
  checkStepName(name)
  return prefix + name
}

/**
 * Reads the outcomes of a task's steps and waits. Returns them by name, in the order in which they were first recorded.
 */
export async function readJournal(
  channel: Channel,
  task: { name: string; key: string },
): Promise<Record<string, StepOutcome>> {
  const entries = new Map<string, JournalEntry>()
  let page: Page | undefined
  do {
    page = await channel.read({ steps: task, after: page?.items!.at(-1)!.key, limit: 1000 }, page => page)
    for (const { key, value } of page.items ?? []) {
      // If a step and a wait have the same name, keep the step, which sorts first. Such a wait exists if a handler has
      // passed a step's name to `tx.resolve`, which has no effect.
      const name = key!.slice(key!.indexOf(':') + 1)
      if (!entries.has(name)) entries.set(name, value as JournalEntry)
    }
  } while (page.more)
  const ordered = [...entries].sort(([, a], [, b]) => a.order! - b.order!)
  return Object.fromEntries(ordered.map(([name, entry]) => [name, toOutcome(entry)]))
}

function toOutcome({ value, error, timeout, pending }: JournalEntry): StepOutcome {
  if (error) return { ok: false, error: { code: error.code, message: error.message } }
  if (timeout) return { ok: false, timedOut: true }
  if (pending) return { ok: false, pending: true }
  return { ok: true, value }
}
