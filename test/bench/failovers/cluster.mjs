// One new cluster through each fault in turn. It prints a line of JSON for each. main.mjs starts this in new namespaces.
import { readFileSync } from 'node:fs'
import { loadavg } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { faults } from './faults.mjs'
import { createMachines } from './machines.mjs'
import { stores, until } from './stores.mjs'
import { getPage, startUsers } from './users.mjs'

const options = JSON.parse(process.argv[2])
const print = result => console.log(JSON.stringify({ store: options.store, ...result, load: loadavg()[0] }))

/** Sums the resident memory of each machine's programs. A page that they share counts once on each machine. */
function residentMiB(machines) {
  let total = 0
  for (const machine of machines) {
    const pids = machine.programs.flatMap(name => machine.processes(name))
    const statuses = pids.map(pid => readFileSync(`/proc/${pid}/status`, 'utf8'))
    const sizes = field => statuses.map(status => Number(status.match(`${field}:\\s+(\\d+)`)[1]))
    total += sizes('RssAnon').reduce((a, b) => a + b, 0) + Math.max(0, ...sizes('RssFile'))
  }
  return Math.round(total / 1024)
}

const { web, servers } = await createMachines(options.root)
const store = await stores[options.store]({ web, servers })
await sleep(options.idle ? 120_000 : 1000) // a process has its usual memory only after it has collected garbage
if (options.idle) print({ idleMiB: residentMiB([web, ...servers]) })

Object.assign(process.env, store.env)
web.start('site', [process.execPath, fileURLToPath(new URL('site.mjs', import.meta.url)), options.store])
await until('the site', () => getPage('/login?user=first'))

let server = await store.leader()
for (const fault of options.faults) {
  const stopUsers = startUsers(options.users)
  await sleep(1500 + Math.random() * 1000) // Redis syncs its file once a second, and no fault should be in step with that
  await faults[fault]({ server, servers, store, downMs: options.downMs })
  server = await store.leader()
  await sleep(1000)
  print({ fault, ...(await stopUsers()) })
}
process.exit(0) // That ends each process in the namespace.
