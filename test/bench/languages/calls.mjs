// Measures the processor time of a durable call over HTTP, with the same handler in TypeScript and in Python, on the same three
// nodes. The languages take turns, and the report has the medians. It needs Linux.
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { Cluster } from '../../web/cluster.mjs'

const turns = Number(process.env.TURNS ?? 7),
  turnMs = 1000
const here = name => new URL(name, import.meta.url).pathname
const median = list => list.toSorted((a, b) => a - b)[list.length >> 1]
const microseconds = pids =>
  pids
    .flatMap(pid => readdirSync(`/proc/${pid}/task`).map(id => `/proc/${pid}/task/${id}/schedstat`))
    .reduce((sum, file) => sum + parseInt(readFileSync(file, 'utf8')) / 1000, 0)

const cluster = await Cluster.start(3, { args: ['--set', 'user-rate=none'] }),
  nodes = cluster.nodes.map(node => node.proc.pid)
const createToken = async (...args) => (await cluster.baton('token', 'create', ...args)).split('\n')[0]
const token = await createToken('bench'),
  env = { BATON_NODES: cluster.urls().join(), BATON_APP_TOKEN: await createToken('app', '--role', 'app') }
const apps = {
  typescript: spawn(process.execPath, [here('app.mjs')], { env, stdio: 'ignore' }),
  python: spawn(process.env.PYTHON ?? here('../../../bin/python-env/bin/python'), [here('app.py')], {
    env,
    stdio: 'ignore',
  }),
}
process.once('exit', () => Object.values(apps).forEach(app => app.kill('SIGKILL')))
const agent = new Agent({ keepAlive: true })

/** Resolves to the status of a call. It repeats a call that is refused in an overload, as back ends do. */
async function call(language, caller) {
  const url = `${cluster.urls()[caller % 3]}/v1/sessions/${language}:${caller}/calls/add?open`
  const headers = { authorization: `Bearer ${token}`, 'idempotency-key': randomUUID() }
  for (;;) {
    const [response] = await once(request(url, { agent, method: 'POST', headers }).end('1'), 'response')
    const body = await text(response)
    if (response.statusCode !== 503 || JSON.parse(body).code !== 'overloaded') return response.statusCode
    await sleep(1000 * response.headers['retry-after'])
  }
}

/** Lets each caller call its own session for some time, and returns the microseconds of a call. */
async function measure(language, callers, ms) {
  const read = () => [microseconds([apps[language].pid]), microseconds(nodes)],
    before = read(),
    end = performance.now() + ms
  let calls = 0
  await Promise.all(
    [...Array(callers).keys()].map(async caller => {
      for (; performance.now() < end; calls++)
        if ((await call(language, caller)) !== 200) throw new Error(`a call of ${language} has failed`)
    }),
  )
  const [app, node] = read().map((after, i) => (after - before[i]) / calls)
  return { app, all: app + node }
}

for (const language in apps) {
  for (let tries = 0; (await call(language, 0)) !== 200; tries++)
    if (tries === 10) throw new Error(`the app in ${language} does not connect`)
  await measure(language, 64, 3000) // lets the compiler of Node.js finish
}
console.log('| callers | processor time of a call | TypeScript | Python | ratio |\n|---|---|---|---|---|')
for (const callers of [1, 64]) {
  const results = { typescript: [], python: [] }
  for (let turn = 0; turn < turns; turn++)
    for (const language in apps) results[language].push(await measure(language, callers, turnMs))
  for (const [part, title] of [
    ['all', 'nodes and app'],
    ['app', 'the app alone'],
  ]) {
    const [typescript, python] = Object.values(results).map(list => median(list.map(result => result[part])))
    console.log(
      `| ${callers} | ${title} | ${typescript.toFixed(0)} µs | ${python.toFixed(0)} µs | ${(python / typescript).toFixed(2)} |`,
    )
  }
}
await cluster.stop()
process.exit()
