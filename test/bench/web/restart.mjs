// A client sends numbered messages to its room and receives them from there, and the server
// counts them, while it is deployed five times and killed five times. Baton runs three nodes,
// which are restarted in turn; Socket.IO and centrifuge run one server each, as their guides
// do. Each client library does what it can do by itself.
import { Baton, CentrifugeServer, sleep, SocketIO } from './peers.mjs'

const rounds = 5

async function measure(peer) {
  await peer.start()
  const got = new Map()
  let last = performance.now(),
    silence = 0,
    sent = 0,
    newest = 0,
    halt = false
  const client = await peer.join(n => {
    silence = Math.max(silence, performance.now() - last)
    last = performance.now()
    newest = n
    got.set(n, (got.get(n) ?? 0) + 1)
  })
  const talk = async () => {
    for (; !halt; await sleep(10)) await client.say(++sent)
  }
  const talking = talk()
  // Returns how long nothing was received, in the median of all rounds.
  const during = async act => {
    const silences = []
    for (let i = 0; i < rounds; i++) {
      await sleep(300)
      silence = 0
      await act()
      for (const n = sent; newest < n + 10;) await sleep(10)
      silences.push(silence)
    }
    return silences.sort((a, b) => a - b)[rounds >> 1]
  }
  const deploy = await during(() => peer.deploy()),
    crash = await during(() => peer.crash())
  halt = true
  await talking
  for (let i = 0; i < 100 && !got.has(sent); i++) await sleep(20)
  const counted = await client.count()
  await client.leave()
  await peer.stop()
  let lost = 0,
    doubled = 0
  for (let n = 1; n <= sent; n++) {
    if (!got.has(n)) lost++
    doubled += (got.get(n) ?? 1) - 1
  }
  const s = ms => (ms / 1000).toFixed(1) + ' s'
  return [peer.name, s(deploy), s(crash), `${lost} of ${sent}`, doubled, `${counted} of ${sent}`]
}

console.log(
  '| | silence during a deploy | after a crash | messages lost | doubled | counted by the server in the end |\n|-|-|-|-|-|-|',
)
for (const peer of [new Baton(), new SocketIO(), new CentrifugeServer()])
  console.log(`| ${(await measure(peer)).join(' | ')} |`)
process.exit()
