// One real node with the application of app.mjs, and its clients.
import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { backEnd } from '../../sdk/typescript/dist/backend.js'
import { connect } from '../../sdk/typescript/dist/client.js'
import { createIssuer } from '../bench/abuse/issuer.mjs'
import { Cluster } from '../web/cluster.mjs'

const timeoutMs = 60_000

// The node would inherit these, and leave its garbage collector alone.
delete process.env.GOGC
delete process.env.GOMEMLIMIT

/** Starts a node that has default settings, apart from its memory and its disk budget. */
export async function startSite({ memoryMiB, diskBudget }) {
  const issuer = createIssuer()
  const sizes = ['--memory-limit', `${memoryMiB}MiB`, '--set', `disk-budget=${diskBudget}`]
  const cluster = await Cluster.start(1, { args: [...issuer.flags, ...sizes, '--profile', 'lan'] })
  const nodes = cluster.urls()
  const createToken = role => cluster.baton('token', 'create', role, '--role', role, '-q')
  const env = { ...process.env, BATON_NODES: nodes.join(), BATON_APP_TOKEN: await createToken('app') }
  await once(fork(new URL('app.mjs', import.meta.url), { env }), 'message')
  const statusFile = `/proc/${cluster.nodes[0].proc.pid}/status`
  return {
    cluster,
    backEnd: backEnd({ nodes, token: await createToken('backend'), timeoutMs }),
    openPage: user => connect({ nodes, credentials: issuer.tokenOf(user), timeoutMs }),
    readPeakMiB: () => Math.ceil(/VmHWM:\s*(\d+)/.exec(readFileSync(statusFile, 'utf8'))[1] / 1024),
  }
}

export const openRoom = (client, name) => client.session(`room:${name}`, { open: true })

/** Calls `run` for each number below `count`, with `width` calls at a time. */
export async function forEach(count, width, run) {
  let next = 0
  async function work() {
    while (next < count) await run(next++)
  }
  await Promise.all(Array.from({ length: width }, work))
}

/** Follows a room until one of its counts has a value. Fails if a task of the room has failed. */
export async function awaitCount(room, name, value) {
  for await (const counts of room.follow('counts')) {
    assert.equal(counts.error, '')
    if (counts[name] >= value) return assert.equal(counts[name], value)
  }
  assert.fail(`the followed query of ${room.id} has ended`)
}
