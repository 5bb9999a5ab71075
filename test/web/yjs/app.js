import { serve } from 'baton-sdk'
import { defineYDoc, readYDoc } from 'baton-sdk/yjs'

const definition = {
  state: { viewers: ['viewer'] },
  authorizeOpen: () => true,
  authorize: ({ user, state }) => (state.viewers.includes(user) ? 'listen' : 'call'),
  calls: {
    setViewers(tx, viewers) {
      for (const user of [...tx.state.viewers, ...viewers]) tx.expel(user)
      tx.state.viewers = viewers
    },
  },
  queries: {
    length: async view => (await readYDoc(view)).getText('code').length,
    xml: async view => (await readYDoc(view)).getXmlFragment('default').toString(),
    storage: ({ state }) => ({
      blobs: state.yBlobs.map(blob => blob.bytes),
      isCompacting: state.yCompaction !== null,
      garbage: state.yGarbage.length,
    }),
  },
}

await serve({
  doc: defineYDoc(definition),
  marked: defineYDoc({ ...definition, minSchemaVersion: 2, onChange: tx => tx.push('changed') }),
})
console.error('app', process.pid)
