import { serve } from 'baton-sdk'
import { defineYDoc, readYDoc } from 'baton-sdk/yjs'

const doc = defineYDoc({
  authorizeOpen: () => ({ ttlSeconds: 'never' }),
  authorize: ({ user }) => user === 'viewer' ? 'listen' : 'call',
  queries: {
    length: async view => (await readYDoc(view)).getText('code').length,
    storage: ({ state }) => ({ blobs: state.yBlobs.map(blob => blob.bytes), isCompacting: state.yCompaction !== null, garbage: state.yGarbage.length }),
  },
})

await serve({ doc })
console.error('app', process.pid)
