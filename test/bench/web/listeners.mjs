// 10,000 listeners of one session, or channel, on one server: the memory that it takes for each
// of them, how long it takes until the last of them has a message, and the processor time of the
// server for each. Another number may be given.
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { BareQUIC, Baton, CentrifugeServer, helper } from './peers.mjs'

const listeners = process.argv[2] ?? 10000
console.log('| | kB a listener | ms until the last has a message | µs of processor time a listener |\n|-|-|-|-|')
for (const [peer, protocol, name] of [
  [new CentrifugeServer(), 'centrifuge', 'centrifuge'],
  [new Baton(), 'baton', 'Baton, WebSocket'],
  [new Baton(), 'baton-quic', 'Baton, QUIC'],
  [new BareQUIC(), 'baton-quic', 'quic-go alone'],
]) {
  await peer.start(1)
  try {
    const { stdout } = await promisify(execFile)(helper, [
      'listen',
      protocol,
      '127.0.0.1:' + peer.port,
      peer.proc.pid,
      listeners,
    ])
    const [memory, last, cpu] = stdout.split(' ').map(Number)
    console.log(`| ${name} | ${memory.toFixed(0)} | ${last.toFixed(0)} | ${cpu} |`)
  } finally {
    await peer.stop()
  }
}
process.exit()
