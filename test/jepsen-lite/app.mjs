// The app of the HTTP workload: node app.mjs SDK_DIR LOCAL_ADDRESS NODES TOKEN_FILE.
//
// A journal is a list of ids. Each reply has a digest of the whole list, so a run on a wrong
// cached state shows in its reply, and in all later replies.
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import net from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'

const [sdk, localAddress, nodes, tokenFile] = process.argv.slice(2)
const { AppError, defineSession, serve, task } = await import(pathToFileURL(sdk + '/dist/index.js'))

// The proxies identify a host by its source address, for which the SDK has no option.
const connect = net.connect
let bound = false
net.connect = options => {
  bound = true
  return connect({ ...options, localAddress })
}

const summarize = ids => ({
  count: ids.length,
  digest: createHash('sha256').update(ids.join()).digest('hex').slice(0, 16),
})

// The pause lets kills and deploys find runs in progress.
async function append(tx, id) {
  const count = tx.state.ids.push(id)
  tx.push('added', { id, count })
  if (Math.random() < 0.3) await sleep(Math.random() * 20)
  return summarize(tx.state.ids)
}

const journal = defineSession({
  ttlSeconds: 3600,
  state: { ids: [], due: [], settled: [] },
  calls: {
    add: append,
    // Blocks the thread, but leaves the processors to the nodes.
    block(tx, id) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20)
      tx.state.ids.push(id)
      return summarize(tx.state.ids)
    },
    async crash(tx, id) {
      throw new Error(JSON.stringify(await append(tx, id)))
    },
    async refuse(tx, id) {
      throw new AppError('refused', JSON.stringify(await append(tx, id)))
    },
    // The handler succeeds, so the app caches the new state. The node then drops the result.
    conflict(tx, id) {
      tx.startTask('work', null, { key: id })
      tx.startTask('work', null, { key: id })
      return append(tx, id)
    },
    // The id reaches `settled` through a task and then an alarm.
    defer: (tx, id) => tx.startTask('work', null, { key: id }),
  },
  tasks: {
    work: task(() => sleep(Math.random() * 500), {
      backoffMs: 100,
      done(tx, { key }) {
        if (tx.state.due.push(key) === 1) tx.setAlarm('settle', { afterMs: 100, input: key })
      },
    }),
  },
  alarms: {
    settle(tx, id) {
      tx.state.settled.push(id)
      tx.state.due.shift()
      if (tx.state.due.length > 0) tx.setAlarm('settle', { afterMs: 10, input: tx.state.due[0] })
    },
  },
  queries: {
    summary: view => summarize(view.state.ids),
    all: view => ({ ids: view.state.ids, settled: view.state.settled }),
  },
})

await serve({ journal }, { nodes, token: readFileSync(tokenFile, 'utf8'), graceMs: 3000 })
if (!bound) throw new Error('the SDK no longer connects through net.connect, so partitions would miss this app')
console.log('app: ready')
