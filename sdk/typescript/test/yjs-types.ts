// Type tests: this file is compiled, and never runs.
import { list, serve, task } from 'baton-sdk'
import { connect } from 'baton-sdk/client'
import { defineYDoc, editYDoc, readYDoc } from 'baton-sdk/yjs'
import { BatonProvider } from 'baton-sdk/yjs/provider'
import * as Y from 'yjs'

const doc = defineYDoc({
  maxBytes: 1 << 20,
  state: { editors: [] as string[] },
  collections: { comments: list<string>() },
  authorize: ({ user, state }) => (state.editors.includes(user) ? 'call' : 'listen'),
  gc: false,
  minSchemaVersion: 2,
  onChange(tx) {
    tx.state.editors.push(tx.peekMemory().doc.getText().toString())
    tx.startTask('index')
    // @ts-expect-error: no such task
    tx.startTask('indx')
  },
  calls: {
    invite(tx, user: string) {
      return tx.state.editors.push(user)
    },
    comment: tx => tx.comments.append(tx.peekMemory().doc.getText().toString()),
    sign: tx => editYDoc(tx, doc => doc.getText().insert(0, tx.identity)),
  },
  queries: {
    length: async view => (await readYDoc(view)).getText().length,
    // @ts-expect-error: a query cannot edit
    sign: view => editYDoc(view, () => {}),
  },
  tasks: { index: task(async t => (await readYDoc(t)).getText().length) },
})
// @ts-expect-error: the memory is the document
defineYDoc({ memory: () => ({ doc: new Y.Doc() }) })
await serve({ doc, plain: defineYDoc() })

const provider = new BatonProvider<typeof doc>(connect(), 'doc:7', new Y.Doc(), { schemaVersion: 2 })
provider.on('readOnly', readOnly => readOnly satisfies boolean)
provider.on('outdated', () => provider.outdated)
provider.on('status', ({ status }) => status satisfies 'connecting' | 'connected' | 'disconnected')
;(await provider.session.query('length')) satisfies number
// @ts-expect-error: not a string
await provider.session.call('invite', 7)
