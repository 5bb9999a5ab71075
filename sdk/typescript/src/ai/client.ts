// The page's side of a chat, for any framework of the AI SDK; see docs/guides/ai-sdk.md.
export { ChatFollower } from './follower.js'
export { BatonTransport } from './transport.js'
