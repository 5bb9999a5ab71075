import type { Cancellation } from './cancellation.js'
import { addCollections } from './collections.js'
import type { Fence, SessionType, TaskProgress, TxMembers } from './define.js'
import type { Edits } from './edits.js'
import { encode } from './json.js'
import { checkName, type RunMessage, type TaskEntry } from './protocol.js'
import type { Draft } from './state.js'

/** The effects of a run other than changes of state. The lists hold JSON texts, as `result` carries them. */
export interface Effects { edits?: readonly string[]; pushes?: string[]; alarms?: string[]; tasks?: string[]; close?: true }

/** The `tx` of a handler. It encodes values at once, so later changes to them have no effect. */
export class Transaction implements TxMembers<object> {
  readonly #type: SessionType
  readonly #run: RunMessage
  readonly #draft: Draft
  readonly #effects: Effects
  readonly #cancellation: Cancellation
  #state: object | undefined
  #tasks: readonly TaskEntry[] | undefined // includes this run's starts and cancellations

  constructor(type: SessionType, run: RunMessage, draft: Draft, effects: Effects, cancellation: Cancellation, edits: Edits | undefined) {
    this.#type = type
    this.#run = run
    this.#draft = draft
    this.#effects = effects
    this.#cancellation = cancellation
    this.#tasks = run.tasks
    if (!edits) return
    const edit = (text: string) => {
      this.#checkWritable()
      edits.add(text)
    }
    addCollections(this, type.collections, { edit, read: (selection, convert) => edits.read(selection, convert) }, run.lists)
  }

  get state(): object { return this.#state ??= this.#type.shape.createObject(this.#draft) }
  get session(): string { return this.#run.session }
  get identity(): string { return this.#run.identity ?? '' }
  get signal(): AbortSignal { return this.#cancellation.signal }
  get traceparent(): string | undefined { return this.#run.traceparent }
  get fence(): Fence { return { epoch: BigInt(this.#run.epoch ?? 0), idempotencyKey: this.#run.request ?? '' } }

  push(topic: string, value?: unknown): void {
    checkName('topic', topic)
    this.#add('pushes', `{"topic":"${topic}","value":${encode(value, 'the push') ?? null}}`)
  }

  setAlarm(name: string, { afterMs, everyMs, input }: { afterMs: number; everyMs?: number; input?: unknown }): void {
    if (!this.#type.alarms.has(name)) throw new TypeError(`no alarm "${name}": add its handler to alarms`)
    if (!Number.isFinite(afterMs)) throw new TypeError(`afterMs must be a number of milliseconds, not ${afterMs}`)
    if (everyMs !== undefined && !(Number.isFinite(everyMs) && everyMs > 0)) throw new TypeError(`everyMs must be positive, not ${everyMs}`)
    const alarm = { name, after_ms: Math.max(0, Math.ceil(afterMs)), every_ms: everyMs && Math.ceil(everyMs), input }
    this.#add('alarms', encode(alarm, "the alarm's input")!)
  }

  cancelAlarm(name: string): void {
    checkName('alarm', name)
    this.#add('alarms', JSON.stringify({ name, cancel: true }))
  }

  task<Checkpoint>(name: string, options?: { key?: string }): TaskProgress<Checkpoint> | undefined {
    const entry = this.#findTask(name, taskKey(options))
    return entry && { attempts: entry.attempts ?? 0, outputs: Number(entry.outputs ?? 0), checkpoint: entry.checkpoint as Checkpoint }
  }

  startTask(name: string, input?: unknown, options?: { key?: string }): void {
    if (!this.#type.tasks.has(name)) throw new TypeError(`no task "${name}": add it to tasks`)
    const key = taskKey(options)
    this.#add('tasks', encode({ name, key, input }, "the task's input")!)
    this.#tasks = [...this.#tasks ?? [], { name, key }]
  }

  cancelTask(name: string, options?: { key?: string }): boolean {
    checkName('task', name)
    const key = taskKey(options)
    this.#add('tasks', JSON.stringify({ name, key, cancel: true }))
    const running = this.#findTask(name, key)
    this.#tasks = this.#tasks?.filter(entry => entry !== running)
    return running !== undefined
  }

  close(): void {
    this.#checkWritable()
    this.#effects.close = true
  }

  #findTask(name: string, key: string): TaskEntry | undefined {
    return this.#tasks?.find(entry => entry.name === name && (entry.key ?? '') === key)
  }

  #add(list: 'pushes' | 'alarms' | 'tasks', text: string): void {
    this.#checkWritable();
    (this.#effects[list] ??= []).push(text)
  }

  #checkWritable(): void {
    if (this.#run.kind === 'query') throw new TypeError('a query cannot change the session: declare the handler in calls')
    this.#draft.checkOpen()
  }
}

function taskKey(options: { key?: string } | undefined): string {
  return String(options?.key ?? '')
}
