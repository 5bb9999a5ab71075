// The tutorial's room, with a viewer, and with a history that shows who asks.
import { defineSession, serve } from 'baton-sdk'

const room = defineSession({
  ttlSeconds: 3600,
  state: { messages: [] },
  authorizeOpen: () => true,
  authorize: ({ user }) => (user === 'viewer' ? 'listen' : 'call'),
  calls: {
    say(tx, text) {
      tx.state.messages.push({ by: tx.identity, text })
    },
  },
  queries: {
    history: view => [{ by: 'room', text: `secret of ${view.identity}` }, ...view.state.messages],
    here: view => view.members.map(member => member.identity),
  },
})

await serve({ room })
