import { call, defineSession, query, shape, task } from 'baton-sdk'
import { defineChat } from 'baton-sdk/ai'
import { backEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'
import { defineYDoc } from 'baton-sdk/yjs'
import { data, history, say } from './handlers.js'

export const room = defineSession({
  ...data,
  ttlSeconds: 60,
  inputs: { work: shape<number>() },
  calls: { say, add: call(shape<number>(), (tx, n) => (tx.state.count += n)), start: tx => tx.startTask('work', 1) },
  queries: { history, count: query(view => view.state.count) },
  alarms: { end: tx => tx.destroy() },
  tasks: { work: task((_, n) => n) },
  streams: { echo: { message: (_, s, text: string) => s.send(text) } },
})
export const doc = defineYDoc({ calls: { length: tx => tx.peekMemory().doc.getText().length } })
export const chat = defineChat({} as Parameters<typeof defineChat>[0])

export const handle = connect().session<typeof room>('room:1')
export const anyHandle = backEnd().session('room:1')
export const stream = handle.stream('echo')
export const count: Promise<number> = handle.call('say', 'Hello')
