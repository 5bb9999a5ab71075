// The client that the nodes serve, for the tests that run it in Node.js.
export * from '../../gateway/web/jsclient/baton.mjs'
