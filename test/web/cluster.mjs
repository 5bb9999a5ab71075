// Real nodes on loopback for the tests, each a process of its own.
import { execFile, spawn } from 'node:child_process'
import { mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { createSocket } from 'node:dgram'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const bin = process.env.BATON_BIN ?? new URL('../../bin/baton', import.meta.url).pathname

/** A port looks free until its node has started, and while that node restarts, so freePort returns none twice. */
const triedPorts = new Set()

/** Finds a port that is free for UDP and TCP, below those that outgoing connections get: one could take the port of a node that restarts. */
export async function freePort() {
  for (;;) {
    const port = 10000 + Math.floor(Math.random() * 20000)
    if (triedPorts.has(port)) continue
    triedPorts.add(port)
    const tcp = createServer(),
      udp = createSocket('udp4')
    try {
      await new Promise((ok, no) => tcp.once('error', no).listen(port, '127.0.0.1', ok))
      await new Promise((ok, no) => udp.once('error', no).bind(port, '127.0.0.1', ok))
      return port
    } catch {
      /* another program has it */
    } finally {
      tcp.close()
      try {
        udp.close()
      } catch {
        /* it was never bound */
      }
    }
  }
}

export class Cluster {
  /** Starts a cluster. Clients reach it through network, if there is one; args are for all nodes. */
  static async start(size = 3, { network, args = ['--set', 'auth=anyone'] } = {}) {
    const c = new Cluster()
    c.args = args
    c.dir = mkdtempSync(join(tmpdir(), 'baton-web-'))
    c.pki = join(c.dir, 'pki')
    c.nodes = []
    for (let i = 1; i <= size; i++)
      c.nodes.push({ name: 'n' + i, user: await freePort(), mgmt: await freePort(), http: await freePort() })
    for (const n of c.nodes) n.port = network ? await network.forward(n.user) : n.user
    c.env = { ...process.env, BATON_PKI: c.pki, BATON_ADDR: c.nodes.map(n => '127.0.0.1:' + n.mgmt).join() }
    process.once('exit', () => {
      for (const n of c.nodes) n.proc?.kill('SIGKILL')
    }) // if a test fails
    await c.baton('pki', 'init', c.pki)
    for (const n of c.nodes) await c.baton('pki', 'issue', c.pki, '--name', n.name, '--host', '127.0.0.1')
    for (const n of c.nodes) c.run(n)
    try {
      await c.healthy()
    } catch (error) {
      await c.stop(true) // nodes that run would keep this process alive
      throw error
    }
    return c
  }

  run(n) {
    const log = openSync(join(this.dir, n.name + '.log'), 'a')
    n.proc = spawn(
      bin,
      [
        'start',
        '--name',
        n.name,
        '--data',
        join(this.dir, n.name),
        '--web',
        '--http',
        '127.0.0.1:' + n.http,
        '--profile',
        'local',
        ...this.args,
        '--user-addr',
        '127.0.0.1:' + n.user,
        '--advertise-user-addr',
        '127.0.0.1:' + n.port,
        '--mgmt-addr',
        '127.0.0.1:' + n.mgmt,
        '--join',
        this.env.BATON_ADDR,
        '--bootstrap-expect',
        this.nodes.length,
      ],
      { env: this.env, stdio: ['ignore', log, log] },
    )
    n.ended = new Promise(done => n.proc.once('exit', done))
  }

  /** Runs a command of an operator. In life it takes processors of another machine, so here it leaves them to the nodes and browsers. */
  baton(...args) {
    return new Promise((ok, no) =>
      execFile('nice', ['-n', '19', bin, ...args], { env: this.env }, (e, out, err) =>
        e ? no(new Error(`baton ${args.join(' ')}: ${err || out}`)) : ok(out.trim()),
      ),
    )
  }

  /** Starts a command of an operator that runs until this process exits. */
  spawn(...args) {
    const proc = spawn(bin, args, { env: this.env, stdio: ['ignore', 'pipe', 'inherit'] })
    process.once('exit', () => proc.kill())
    return proc
  }

  healthy() {
    return this.baton('status', '--wait-healthy', '60s')
  }
  urls() {
    return this.nodes.map(n => 'http://127.0.0.1:' + n.port)
  }
  node(name) {
    return this.nodes.find(n => n.name === name)
  }

  /** Ends a node with SIGKILL, or with SIGTERM, which drains it, starts it again, and waits until the cluster is healthy. */
  async restart(name, signal) {
    await this.relaunch(name, signal)
    await this.healthy()
  }

  /** Is `restart` without the wait. */
  async relaunch(name, signal) {
    const n = this.node(name)
    n.proc.kill(signal)
    await n.ended
    this.run(n)
  }

  async stop(failed) {
    for (const n of this.nodes) n.proc.kill('SIGKILL')
    await Promise.all(this.nodes.map(n => n.ended))
    if (failed)
      for (const n of this.nodes)
        console.error(
          `--- ${n.name}\n${readFileSync(join(this.dir, n.name + '.log'), 'utf8')
            .split('\n')
            .slice(-15)
            .join('\n')}`,
        )
    rmSync(this.dir, { recursive: true, force: true })
  }
}
