// The stores. Each function starts one, with the program "store" on each server, and returns:
//
//   env       the variables that tell the site where the store is
//   leader    waits until all three servers serve, and returns the leader or primary
//   handOver  replaces the leader on purpose, as for maintenance
import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { run } from './machines.mjs'

const BATON = fileURLToPath(new URL('../../../bin/baton', import.meta.url))

/** Repeats `probe` until it returns something, for at most three minutes. */
export async function until(what, probe) {
  for (const end = Date.now() + 180_000; Date.now() < end; await sleep(200)) {
    const result = await probe().catch(() => undefined)
    if (result) return result
  }
  throw new Error(`waited three minutes for ${what}`)
}

async function baton({ web, servers }, { redisPort }) {
  const all = port => servers.map(server => `${server.ip}:${port}`).join()
  const pki = `${web.dir}/pki`
  Object.assign(process.env, { BATON_PKI: pki, BATON_ADDR: all(7401), BATON_REDIS_PASSWORD: 'secret' })
  await run(BATON, 'pki', 'init', pki)
  for (const server of servers) {
    await run(BATON, 'pki', 'issue', pki, '--name', server.name, '--host', server.ip)
    const node = ['--name', server.name, '--data', `${server.dir}/data`, '--join', all(7401), '--bootstrap-expect', 3]
    const ports = ['--user-addr', `${server.ip}:7400`, '--mgmt-addr', `${server.ip}:7401`]
    const gateway = redisPort ? ['--redis', `${server.ip}:6379`] : ['--web']
    server.start('store', [BATON, 'start', ...node, ...ports, ...gateway, '--allow-plaintext'])
  }

  const leader = () =>
    until('a healthy cluster', async () => {
      const status = JSON.parse(await run(BATON, 'status', '--wait-healthy', '60s', '--json'))
      return servers.find(server => server.name === status.leader)
    })
  async function handOver(server) {
    await server.stop('store', 'SIGTERM')
    server.start('store')
  }

  await leader()
  if (redisPort) {
    web.start('agent', [BATON, 'agent', '--redis', '127.0.0.1:6380', '--nodes', all(6379)])
    return { leader, handOver, env: { REDIS_URL: 'redis://:secret@127.0.0.1:6380' } }
  }
  const nodes = servers.map(server => `http://${server.ip}:7400`).join()
  const token = await run(BATON, 'token', 'create', 'site', '--prefix', 'login:', '-q')
  return { leader, handOver, env: { BATON_NODES: nodes, BATON_TOKEN: token } }
}

async function redis({ web, servers }, { serverSettings, sentinelSettings, tuned }) {
  const watchers = tuned ? [web, ...servers] : servers
  const askServer = (server, ...command) => run('redis-cli', '-h', server.ip, ...command)
  const askSentinel = (machine, ...command) => run('redis-cli', '-h', machine.ip, '-p', 26379, ...command)

  async function configure(machine, name, lines, ...flags) {
    const file = `${machine.dir}/${name}.conf`
    writeFileSync(file, ['protected-mode no', `dir ${machine.dir}`, ...lines, ''].join('\n'))
    await run('sync', file)
    machine.start(name, ['redis-server', file, ...flags])
  }
  async function primary() {
    const infos = await Promise.all(servers.map(server => askServer(server, 'info', 'replication')))
    return servers[infos.findIndex(info => info.match(/state=online/g)?.length === 2)]
  }
  const leader = () =>
    until('Sentinels that agree', async () => {
      const server = await primary()
      const agreed = `status=ok,address=${server.ip}:6379,slaves=2,sentinels=${watchers.length}`
      for (const watcher of watchers) {
        if (!(await askSentinel(watcher, 'info', 'sentinel')).includes(agreed)) return
        if (/s_down|disconnected/.test(await askSentinel(watcher, 'sentinel', 'replicas', 'logins'))) return
      }
      return server
    })
  // The old primary takes writes until a Sentinel demotes it, and they are lost. So the tuned one refuses them first.
  // Stopping it instead can start a second, automatic failover, which made users wait for 14 seconds.
  async function handOver(old) {
    if (tuned) await askServer(old, 'config', 'set', 'min-replicas-to-write', servers.length)
    await askSentinel(watchers[0], 'sentinel', 'failover', 'logins')
    const successor = await until('the failover', async () => {
      const info = await askSentinel(watchers[0], 'info', 'sentinel')
      return servers.find(server => server !== old && info.includes(server.ip))
    })
    if (!tuned) return
    await askServer(old, 'replicaof', successor.ip, 6379)
    await askServer(old, 'config', 'set', 'min-replicas-to-write', 1)
    await askServer(old, 'config', 'rewrite')
  }

  const [first] = servers
  for (const server of servers) {
    const role = server === first ? [] : [`replicaof ${first.ip} 6379`]
    await configure(server, 'store', ['appendonly yes', 'repl-diskless-sync-delay 0', ...serverSettings, ...role])
  }
  await until('the replicas', primary)
  for (const machine of watchers) {
    const settings = [`announce-ip ${machine.ip}`, `monitor logins ${first.ip} 6379 2`, ...sentinelSettings]
    const lines = settings.map(setting => `sentinel ${setting}`)
    await configure(machine, 'sentinel', lines, '--sentinel')
  }
  await leader()
  return { leader, handOver, env: { SENTINELS: watchers.map(machine => machine.ip).join() } }
}

export const stores = {
  baton: machines => baton(machines, { redisPort: false }),
  'baton-redis': machines => baton(machines, { redisPort: true }),
  // From "High availability with Redis Sentinel", https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/:
  // the servers of "Example 2: basic setup with three boxes", and the Sentinels of "A quick tutorial".
  redis: machines =>
    redis(machines, {
      serverSettings: ['min-replicas-to-write 1', 'min-replicas-max-lag 10'],
      sentinelSettings: ['down-after-milliseconds logins 5000', 'failover-timeout logins 60000'],
    }),
  // The safest and fastest that we have found. The site has a fourth Sentinel, and sends WAIT after each write.
  'redis-tuned': machines =>
    redis(machines, {
      serverSettings: ['appendfsync always', 'min-replicas-to-write 1', 'min-replicas-max-lag 2'],
      sentinelSettings: ['down-after-milliseconds logins 1000', 'failover-timeout logins 3000'],
      tuned: true,
    }),
}
