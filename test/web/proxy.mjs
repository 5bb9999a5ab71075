// Real proxies in front of a cluster, with the configurations of docs/operations/proxies.md.
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, openSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { freePort } from './cluster.mjs'
import { sleep } from './watch.mjs'

const unpacked = new URL('.proxies', import.meta.url).pathname
const guide = readFileSync(new URL('../../docs/operations/proxies.md', import.meta.url), 'utf8')

/** Returns the environment in which a proxy is found, and keeps its files in dir. */
export function environment(dir) {
  const lib = join(unpacked, 'usr/lib'),
    under = path => {
      try {
        return readdirSync(path).map(name => join(path, name))
      } catch {
        return []
      }
    }
  return {
    PATH: [
      ...['usr/bin', 'usr/sbin', 'conda/bin'].map(name => join(unpacked, name)),
      process.env.PATH,
      '/usr/sbin',
    ].join(':'),
    LD_LIBRARY_PATH: [lib, ...under(lib)].join(':'),
    HOME: dir,
  }
}

/** For each proxy: the rest of its configuration file, its arguments, and how it reloads. */
const kinds = {
  nginx: {
    file: 'nginx.conf',
    version: ['-v'],
    args: p => ['-p', p.dir, '-c', p.file, '-e', 'stderr'],
    reload: p => p.proc.kill('SIGHUP'),
    wrap: recipe => `daemon off; pid nginx.pid; events {}
      http { access_log off; ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(name => `${name}_temp_path ${name};`).join(' ')}\n${recipe}}`,
  },
  haproxy: {
    file: 'haproxy.cfg',
    version: ['-v'],
    args: p => ['-W', '-f', p.file],
    reload: p => p.proc.kill('SIGUSR2'),
    wrap: recipe => recipe,
  },
  caddy: {
    file: 'Caddyfile',
    version: ['version'],
    args: p => ['run', '--config', p.file],
    reload: p => p.exec('reload', '--force', '--config', p.file),
    wrap: (recipe, p) => `{\n admin unix/${p.dir}/admin.sock\n default_bind 127.0.0.1\n}\n${recipe}`,
  },
  traefik: {
    file: 'dynamic.yaml',
    version: ['version'],
    reload: p => p.configure(),
    args: p => [
      `--entrypoints.web.address=127.0.0.1:${p.port}`,
      `--providers.file.directory=${p.dir}`,
      '--global.checknewversion=false',
    ],
    wrap: (recipe, p) => recipe.replaceAll(/\bnodes\b/g, 'nodes' + p.writes), // it ignores a file that has not changed
  },
}

export const proxyNames = Object.keys(kinds)

export class ReverseProxy {
  writes = 0

  /** Starts a proxy: with the whole recipe, or with default settings in place of its optional lines. It ends with this process. */
  static async start(program, cluster, settings) {
    const p = Object.assign(new ReverseProxy(), {
      program,
      cluster,
      settings,
      kind: kinds[program],
      port: await freePort(),
      dir: join(cluster.dir, `${program}-${settings}`),
    })
    Object.assign(p, { url: `http://127.0.0.1:${p.port}`, file: join(p.dir, p.kind.file) })
    mkdirSync(p.dir)
    const { stdout, stderr } = await p.exec(...p.kind.version)
    p.name = `${program} ${/\d+\.\d+\.\d+/.exec(stdout + stderr)}, ${settings}`
    p.configure()
    process.once('exit', () => p.signalAll())
    await p.run()
    return p
  }

  exec(...args) {
    return promisify(execFile)(this.program, args, { env: environment(this.dir) })
  }

  configure() {
    const whole = new RegExp(`^## ${this.program}\n.*?\`\`\`\\w*\n(.*?)\`\`\``, 'ism').exec(guide)[1]
    const recipe = (this.settings === 'recipe' ? whole : whole.replace(/^.*# optional.*\n| max_fails=0/gm, ''))
      .replace(/10\.0\.0\.(\d):7400/g, (_, i) => '127.0.0.1:' + this.cluster.nodes[i - 1].port)
      .replace(/(listen |bind :)80\b/, (_, word) => `${word.replace(':', '')}127.0.0.1:${this.port}`)
      .replace(/^:80\b/m, ':' + this.port)
    this.writes++
    writeFileSync(this.file + '.new', this.kind.wrap(recipe, this))
    renameSync(this.file + '.new', this.file)
  }

  async run() {
    const log = openSync(join(this.cluster.dir, `${this.program}-${this.settings}.log`), 'a')
    this.proc = spawn(this.program, this.kind.args(this), {
      env: environment(this.dir),
      stdio: ['ignore', log, log],
      detached: true,
    })
    this.ended = once(this.proc, 'exit')
    while (
      !(await fetch(this.url + '/baton.js').then(
        r => r.arrayBuffer().then(() => r.ok),
        () => false,
      ))
    ) {
      if (this.proc.exitCode !== null)
        throw new Error(
          `${this.name} has exited:\n${readFileSync(join(this.cluster.dir, `${this.program}-${this.settings}.log`))}`,
        )
      await sleep(50)
    }
  }

  reload() {
    return this.kind.reload(this)
  }

  /** Kills the proxy with its workers. */
  signalAll() {
    try {
      process.kill(-this.proc.pid, 'SIGKILL')
    } catch {
      /* it has ended */
    }
  }

  async killAndRestart() {
    this.signalAll()
    await this.ended
    await this.run()
  }
}
