// What a run of a handler produces, and its encoding for the node.
import type { Changes } from './cache.js'

/**
 * The effects of a handler run, other than changes of the state. The lists hold JSON texts, ready for the `result`
 * message.
 */
export interface Effects {
  edits?: readonly string[]
  pushes?: string[]
  alarms?: string[]
  tasks?: string[]
  messages?: string[]
  signals?: string[]
  streams?: string[]
  expel?: string[]
  listing?: string
  close?: true
  shortenTTL?: true
  advance?: true
  /**
   * Set if a stream's `message` hook has called `later()`. The node then discards this run's effects, and runs the hook
   * again for the same message after a pause.
   */
  later?: true
}

/** The outcome of a handler that has returned. `reply` is a JSON text. */
export interface Success {
  ok: true
  reply: string | undefined
  changes: Changes
  effects: Effects
}

export type Outcome = Success | { ok: false; thrown: unknown }

/** Returns the `result` message of a run as JSON text. */
export function encodeResult(id: number, { reply, changes, effects }: Success): string {
  let text = `{"type":"result","id":${id}`
  if (reply !== undefined) text += `,"reply":${reply}`
  let put = '',
    deleted = ''
  for (const [key, value] of changes) {
    if (value === undefined) deleted += `${deleted && ','}${JSON.stringify(key)}`
    else put += `${put && ','}${JSON.stringify(key)}:${value}`
  }
  if (put) text += `,"put":{${put}}`
  if (deleted) text += `,"delete":[${deleted}]`
  if (effects.edits?.length) text += `,"edits":[${effects.edits}]`
  if (effects.pushes) text += `,"pushes":[${effects.pushes}]`
  if (effects.alarms) text += `,"alarms":[${effects.alarms}]`
  if (effects.tasks) text += `,"tasks":[${effects.tasks}]`
  if (effects.messages) text += `,"messages":[${effects.messages}]`
  if (effects.signals) text += `,"signals":[${effects.signals}]`
  if (effects.streams?.length) text += `,"streams":[${effects.streams}]`
  if (effects.later) text += ',"later":true'
  if (effects.advance) text += ',"advance":true'
  if (effects.expel) text += `,"expel":[${effects.expel}]`
  if (effects.listing) text += `,"listing":${effects.listing}`
  if (effects.shortenTTL) text += ',"shorten_ttl":true'
  if (effects.close) text += ',"close":true'
  return text + '}'
}
