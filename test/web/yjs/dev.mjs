// Runs app.js and page.js under baton dev. BATON_BIN replaces bin/baton, and BATON_PORT the first port.
import assert from 'node:assert/strict'
import { execFile, execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { buildSync } from 'esbuild'
import { bin as baton, startDev } from '../../../sdk/typescript/test/start-dev.js'

const here = path => new URL(path, import.meta.url).pathname

export async function until(what, isDone) {
  for (const deadline = Date.now() + 120_000; !(await isDone()); await sleep(50))
    assert.ok(Date.now() < deadline, `timed out: ${what}`)
}

class Dev {
  log = []
  /** What `baton dev --json` has printed. */
  cluster
  #dir = mkdtempSync(join(tmpdir(), 'baton-yjs-'))
  #apps = []
  #process

  constructor(source) {
    const app = join(this.#dir, 'app')
    mkdirSync(join(app, 'public'), { recursive: true })
    cpSync(here(source), join(app, 'app.js'))
    cpSync(here('package.json'), join(app, 'package.json'))
    symlinkSync(here('node_modules'), join(app, 'node_modules'))
    writeFileSync(
      join(app, 'public/index.html'),
      '<!doctype html><link rel="icon" href="data:,"><body><script type="module" src="page.js"></script>',
    )
    buildSync({ entryPoints: [here('page.js')], bundle: true, format: 'esm', outfile: join(app, 'public/page.js') })
  }

  async start() {
    const apps = this.#apps.length,
      port = process.env.BATON_PORT ?? '26400' // the pages must find a restored cluster
    const args = ['--dir', join(this.#dir, 'data'), '--port', port, '--', process.execPath, 'app.js']
    this.#process = await startDev(args, {
      cwd: join(this.#dir, 'app'),
      onLog: line => {
        this.log.push(line)
        if (/\bapp \d+$/.test(line)) this.#apps.push(Number(line.split(' ').at(-1)))
      },
    })
    this.cluster = this.#process.cluster
    await until('the app has started', () => this.#apps.length > apps)
  }

  async stop() {
    await this.#process?.stop()
  }

  remove() {
    rmSync(this.#dir, { recursive: true })
  }

  #withAddresses(args) {
    return [...args, '--pki', this.cluster.pki, '--addr', this.cluster.nodes.map(node => node.mgmt_addr).join()]
  }

  operate(...args) {
    return execFileSync(baton, this.#withAddresses(args), { stdio: 'pipe' })
  }

  /** Is like `operate`, but this process's clients go on meanwhile. */
  operateAsync(...args) {
    return promisify(execFile)(baton, this.#withAddresses(args))
  }

  async deploy() {
    assert.ok((await fetch(new URL('/app/deploy', this.cluster.page), { method: 'POST' })).ok)
  }

  /** Kills the app at once, and resolves when the next has started. */
  async killApp() {
    const old = this.#apps.at(-1)
    process.kill(old, 'SIGKILL')
    await until('another app has started', () => this.#apps.at(-1) !== old)
  }

  killNode(name) {
    process.kill(this.cluster.nodes.find(node => node.name === name).pid, 'SIGKILL')
  }

  /** Starts the continuous backup, and resolves when it has a base. */
  async backUpContinuously() {
    this.operate('settings', 'set', 'backup-encrypt-to=none', `backup-to=${join(this.#dir, 'archive')}`)
    await until('a base is written', () => !JSON.parse(this.operate('status', '--json')).backup.awaits_base)
  }

  backUp() {
    this.operate('snapshot', 'save', join(this.#dir, 'backup'))
  }

  /** Replaces the cluster with one from the backup, at the same addresses. */
  async restore() {
    const { pki, nodes } = this.cluster,
      data = ({ name }) => join(this.#dir, 'data', name),
      [first] = nodes
    await this.stop()
    for (const node of nodes) rmSync(data(node), { recursive: true })
    execFileSync(
      baton,
      [
        'snapshot',
        'restore',
        join(this.#dir, 'backup'),
        '--name',
        first.name,
        '--data',
        data(first),
        '--mgmt-addr',
        first.mgmt_addr,
        '--pki',
        pki,
      ],
      { stdio: 'pipe' },
    )
    await this.start()
  }

  /** Returns the bytes that the first node has written to its log. */
  async logBytes() {
    return Number(
      /^baton_log_bytes_total (\S+)/m.exec(await (await fetch(new URL('/metrics', this.cluster.page))).text())[1],
    )
  }
}

/** Runs a test against a cluster, and ends the process. */
export async function run(test, app = 'app.js') {
  const dev = new Dev(app)
  try {
    await dev.start()
    await test(dev)
    console.log('PASS')
  } catch (error) {
    console.error(dev.log.slice(-30).join('\n'), '\n', error)
    process.exitCode = 1
  }
  await dev.stop()
  dev.remove()
  process.exit()
}
