// The page's side of a chat, for any framework of the AI SDK; see docs/reference/ai-sdk.md.
export { ChatController, type ChatControllerOptions } from './page/controller.js'
