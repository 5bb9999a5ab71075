import { call, defineSession, map } from 'baton-sdk'

/** The chats of one user, with their titles and the times of their last requests. */
export const chatList = defineSession({
  collections: { chats: map<{ title: string; at: number }>() },
  authorizeOpen: ({ id, user }) => id === `chats:${user}` && { ttlSeconds: 'never' },
  authorize: ({ id, user }) => id === `chats:${user}` && 'listen',
  calls: {
    note: call(
      (tx, title: string) => {
        if (title) tx.chats.set(tx.sender!, { title, at: Date.now() })
        else tx.chats.delete(tx.sender!)
        tx.push('changed')
      },
      { internal: true },
    ),
  },
  queries: { all: async view => (await view.chats.read()).items.sort((a, b) => b.value.at - a.value.at) },
})
