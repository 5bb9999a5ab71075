// The browser API of a Baton chat, for any UI framework that the AI SDK supports; see docs/guides/ai-sdk.md.
export { ChatController, type ChatControllerOptions } from './page/controller.js'
