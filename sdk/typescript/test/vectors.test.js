import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { chat, counter, table } from './counter.js'
import { listen, startApp } from './peer.js'

const vectors = JSON.parse(readFileSync(new URL('../../../docs/app-protocol.json', import.meta.url), 'utf8'))

for (const { name, messages } of vectors) {
  test(`vector: ${name}`, async t => {
    const node = await listen(t)
    const greets = messages[0].message.type === 'hello'
    const { started } = startApp(t, { counter, table, chat }, node.url, {
      name: 'vectors',
      version: '1.0.0',
      ...(greets && { graceMs: 60_000 }),
    })
    const peer = await node.accept()
    if (!greets) await peer.greet()
    for (const { from, message } of messages) {
      if (message.type === 'leaving') (await started).close()
      if (message.type === 'hello') {
        const hello = await peer.receive()
        assert.match(hello.process, /^[0-9a-f-]{36}$/)
        assert.deepEqual({ ...hello, process: message.process }, { ...message, language: 'typescript' })
      } else if (from === 'app') assert.deepEqual(await peer.receive(), message)
      else
        peer.send(message.type === 'nodes' ? { ...message, nodes: [{ name: message.self, url: node.url }] } : message)
      if (message.type === 'drained' || message.type === 'error') await peer.closed
    }
  })
}
