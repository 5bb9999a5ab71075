// The client that the nodes serve, for the tests that run it in Node.js.
export * from '../../gateway/web/jsclient/baton.mjs'

globalThis.WebSocket ??= (await import('ws')).WebSocket // before Node.js 22
