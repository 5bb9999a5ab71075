// Real nodes with an app, and faults for them. BATON_BIN replaces bin/baton.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { backEnd } from 'baton-sdk/backend'
import { connect } from 'baton-sdk/client'
import { bin, startDev } from './start-dev.js'

export const pathOf = name => fileURLToPath(new URL(name, import.meta.url))
/** Bounds a hang. The longest wait is for a client's minute of absence. */
export const timeoutMs = 120_000

export async function until(what, condition) {
  for (const deadline = Date.now() + timeoutMs; ; await sleep(100)) {
    const result = await condition()
    if (result) return result
    assert.ok(Date.now() < deadline, `timed out: ${what}`)
  }
}

/** The nodes and the app of `baton dev`. */
export class DevCluster {
  #clients = []

  /** `app` is the app's command, which runs in this folder. The cluster ends with the test. */
  static async start(t, app, ...flags) {
    const cluster = new this()
    const dev = await startDev(['--port', '0', ...flags, '--', ...app], { cwd: pathOf('.') })
    t.after(async () => {
      await Promise.allSettled(cluster.#clients.map(client => client.logOut()))
      await dev.stop()
    })
    cluster.dev = dev.cluster
    await cluster.awaitApps()
    return cluster
  }

  client(user = 'ada') {
    const client = connect({ nodes: this.dev.urls, credentials: user, timeoutMs })
    this.#clients.push(client)
    return client
  }

  page(id, user) {
    return this.client(user).session(id, { open: true })
  }

  state(id) {
    return backEnd({ nodes: this.dev.urls, token: 'dev', timeoutMs }).session(id).query('state')
  }

  async baton(...args) {
    const flags = ['--addr', this.dev.nodes.map(node => node.mgmt_addr).join(), '--pki', this.dev.pki]
    return (await promisify(execFile)(bin, [...args, ...flags])).stdout
  }

  async press(button) {
    const response = await fetch(this.dev.page + button, { method: 'POST' })
    assert.ok(response.ok, await response.text())
  }

  async ownerOf(id) {
    return /"owner": *"(\w+)"/.exec(await this.baton('session', 'show', id, '--json'))[1]
  }

  awaitApps() {
    return until('each node has the app', async () => {
      const { nodes } = await (await fetch(`${this.dev.page}/cluster`)).json()
      return nodes.length === this.dev.nodes.length && nodes.every(node => node.apps > 0)
    })
  }
}

/** Each fault concerns the session `id`, whose type has the query `state`. */
export const faults = {
  async move(cluster, id) {
    await cluster.baton('migrate', id, '--to', (await cluster.ownerOf(id)) === 'n1' ? 'n2' : 'n1')
  },
  async drain(cluster, id) {
    const owner = await cluster.ownerOf(id)
    await cluster.baton('drain', owner)
    await cluster.baton('undrain', owner)
  },
  deploy: cluster => cluster.press('/app/deploy'),
  'kill of the app': cluster => cluster.press('/app/kill'),
  async 'kill of the owner'(cluster, id) {
    const owner = await cluster.ownerOf(id)
    await cluster.press(`/nodes/${owner}/kill?stay`)
    await cluster.state(id)
    await cluster.press(`/nodes/${owner}/restart`)
    await cluster.awaitApps()
  },
}
