// The dashboard in Chromium while nodes are killed and paused, on a phone, and behind a proxy with TLS.
// `make test-dashboard` runs it.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { duration } from '../../server/dashboard/page/format.js'
import { connect } from './baton.mjs'
import { launch } from './clients.mjs'
import { Cluster, freePort } from './cluster.mjs'
import { environment } from './proxy.mjs'
import { openViewer } from './viewer.mjs'
import { sleep } from './watch.mjs'

const proxyHost = 'ops.example.test'
const [browser, cluster] = await Promise.all([
  launch('chromium', `--host-resolver-rules=MAP ${proxyHost} 127.0.0.1`, '--ignore-certificate-errors'),
  Cluster.start(3),
])
const { page, requested, faults, textOf, textsOf, see, open, signIn, search, run } = await openViewer(browser)
const siteToken = await cluster.baton('token', 'create', 'shop'),
  viewerToken = await cluster.baton('token', 'create', 'team', '--role', 'dashboard')

const json = async (...args) => JSON.parse(await cluster.baton(...args, '--json'))
const leader = async () => (await json('status')).leader
const others = name => cluster.nodes.map(n => n.name).filter(other => other !== name)

/** Opens the overview at a node. */
async function visit(name) {
  await page.goto('about:blank')
  await page.goto(`http://127.0.0.1:${cluster.node(name).http}/dashboard/`)
  if (!(await page.evaluate(() => sessionStorage.length))) await signIn(viewerToken)
  await see('#nodes', /n3/)
}

async function kill(...names) {
  for (const name of names) cluster.node(name).proc.kill('SIGKILL')
  await Promise.all(names.map(name => cluster.node(name).ended))
}

async function start(...names) {
  for (const name of names) cluster.run(cluster.node(name))
  await cluster.healthy()
}

async function request(method, path, body, url = cluster.urls()[0]) {
  const response = await fetch(url + path, {
    method,
    headers: { authorization: `Bearer ${siteToken}` },
    body: JSON.stringify(body),
  })
  return response.json()
}

const saveLogin = (cookie, fields) =>
  request('POST', '/v1/logins/shop/save', { new_cookie: cookie, user: 'ada', value: 'e30=', ...fields })

const isGrey = selector =>
  page.$eval(selector, element => {
    for (let e = element; e; e = e.parentElement) if (getComputedStyle(e).filter !== 'none') return true
    return false
  })

/** Waits by the page's own timers, which a busy machine delays as much as those of the dashboard. */
const letPass = ms => page.evaluate(time => new Promise(done => setTimeout(done, time)), ms)

/** Returns the texts of the elements that reach beyond the screen's right edge. */
const offScreen = () =>
  page.$$eval('main *', list =>
    list
      .filter(e => !e.closest('svg') && e.getBoundingClientRect().right > document.documentElement.clientWidth)
      .map(e => e.textContent),
  )

/** Starts HAProxy with the recipe of the dashboard's guide, and returns its origin. */
async function startProxy() {
  const port = await freePort(),
    [pem, file] = ['ops.pem', 'haproxy.cfg'].map(name => join(cluster.dir, name))
  const selfSigned = `req -x509 -newkey rsa:2048 -nodes -subj /CN=${proxyHost}`.split(' ')
  execFileSync('openssl', [...selfSigned, '-out', pem, '-keyout', pem + '.key'], { stdio: 'pipe' })
  const guide = readFileSync(new URL('../../docs/operations/monitoring.md', import.meta.url), 'utf8')
  writeFileSync(
    file,
    /```haproxy\n([^]*?)```/
      .exec(guide)[1]
      .replace(':443', `127.0.0.1:${port}`)
      .replace('/etc/haproxy/ops.pem', pem)
      .replaceAll(/10\.0\.0\.(\d):7402/g, (_, i) => `127.0.0.1:${cluster.nodes[i - 1].http}`),
  )
  const proxy = spawn('haproxy', ['-f', file], { env: environment(cluster.dir), stdio: 'inherit' })
  process.once('exit', () => proxy.kill('SIGKILL'))
  const origin = `https://${proxyHost}:${port}`
  while (!(await page.goto(origin + '/baton/').catch(() => false))) {
    assert.equal(proxy.exitCode, null)
    await sleep(50)
  }
  return origin
}

const tests = {
  async 'a save that is refused for its cookie is counted'() {
    assert.equal((await saveLogin('twice')).outcome, 'done')
    assert.equal((await saveLogin('twice')).outcome, 'refused')
    await visit('n1')
    await see('#login-requests', /shop\s+save\s+2\s[^]*condition_failed 1/)
  },

  async 'a phone shows the refusals and the sessions, and a narrow chart has no negative width'() {
    await fetch(cluster.urls()[0] + '/v1/logins/shop/load', {
      method: 'POST',
      body: '{"cookie":"twice"}',
      headers: { authorization: `Bearer ${viewerToken}` },
    })
    await see('#notices', /had 1 request refused/)
    await page.setViewport({ width: 390, height: 800 })
    await letPass(1500)
    assert.deepEqual(await offScreen(), [])
    await page.setViewport({ width: 100, height: 800 })
    await letPass(100)
    assert.deepEqual(faults, [])
    await page.setViewport({ width: 390, height: 800 })
    await open('#sessions')
    await see('#list', /login:shop:/)
    assert.deepEqual(await offScreen(), [])
    await page.locator('#list a').click()
    await see('#session', /Expires in/)
    assert.deepEqual(await offScreen(), [])
    await page.setViewport({ width: 1280, height: 900 })
  },

  async 'a login is found by its id, and shows its user and its deadline'() {
    for (const [user, ttl] of [
      ['bob', 86_400_000],
      ['eve', 0],
    ]) {
      await saveLogin(user, { user, ttl_ms: ttl, deadline_ms: Date.now() + 600_000 })
      const [id] = /\b[a-z2-7]{16,}\b/.exec(await cluster.baton('logins', 'list', 'shop', '--user', user))
      await open('#sessions')
      for (const text of [id, ` ${id} `, ` login:shop:${id} `]) {
        await search(text)
        await see('#list', new RegExp(`login:shop:${id}\\s+login\\s+${user}\\s.*\\s(9\\.\\d+|10) min$`))
        assert.equal((await textsOf('#list a')).length, 1)
      }
      await page.locator('#list a').click()
      await see(
        '#session',
        new RegExp(
          `User\\s+${user}\\s[^]*Expires in\\s+(9\\.\\d+|10) min\\s+deadline .*\\d\\d${ttl ? ', TTL 1 day' : ''}\\n`,
        ),
      )
    }
  },

  async 'a leader that is lost with only logins is listed, with the election'() {
    const lost = await leader()
    await visit(others(lost)[0])
    await see('#costs', /Failovers\s+0/)
    const before = Date.now()
    await kill(lost)
    const [, waited] = await see('#events', new RegExp(`${lost} was lost: .* waited up to (.*) for the election`))
    await see('#costs', /Failovers\s+1\s/)
    const [failover] = (await json('report')).failovers
    assert.deepEqual([failover.node, failover.sessions, duration(failover.took_us)], [lost, 0, waited])
    assert.ok(Date.parse(failover.at) + failover.election_us / 1000 >= before)
    assert.match(await cluster.baton('report'), new RegExp(`Failovers: 1\\n.*\\n.* ${lost} `))
    assert.doesNotMatch(await textOf('body'), /fenced/)
    await start(lost)
  },

  async 'that record outlives the next leader, which also serves the page'() {
    const [{ node: first }] = (await json('report')).failovers,
      second = await leader()
    await visit(second)
    await kill(second)
    await see('#health', /no response/)
    assert.ok(await isGrey('#nodes'))
    await visit(others(second)[0])
    await see('#events', new RegExp(`${second} was lost: .* election[^]*${first} was lost: .* election`))
    await start(second)
  },

  async 'the table of nodes changes around a selection'() {
    const serving = await leader(),
      [lost] = others(serving)
    await visit(serving)
    await see('#health', /^healthy/)
    await page.$eval('#nodes td', cell => getSelection().selectAllChildren(cell))
    await kill(lost)
    await see('#nodes', new RegExp(`${lost}\\s+unreachable`))
    assert.equal(await page.evaluate(() => getSelection().toString()), 'n1')
    await see('#events tbody tr', new RegExp(`${lost} was lost: .* did not lead`))
    await start(lost)
  },

  async 'a planned restart is no loss'() {
    const before = (await json('report')).failovers
    await cluster.restart(await leader(), 'SIGTERM')
    assert.deepEqual((await json('report')).failovers, before)
  },

  async 'the figures of a paused node turn grey within three seconds, and its search shows no earlier rows'() {
    const [paused] = others(await leader()),
      { proc } = cluster.node(paused),
      { outages } = await json('report')
    await visit(paused)
    await see('#health', /^healthy/)
    proc.kill('SIGSTOP')
    await letPass(3000)
    assert.deepEqual(
      [await textOf('#health'), await isGrey('#nodes'), await isGrey('#events')],
      ['not current', true, true],
    )
    proc.kill('SIGCONT')
    await see('#health', /^healthy/)
    await open('#sessions')
    await see('#list', /login:shop:/)
    proc.kill('SIGSTOP')
    await search('cart:')
    assert.deepEqual(await textsOf('#list a'), [])
    proc.kill('SIGCONT')
    await see('#list', /No session has/)
    await cluster.healthy()
    assert.deepEqual((await json('report')).outages, outages, 'the other nodes had a quorum')
  },

  async 'figures turn grey by themselves if only their request fails'() {
    const network = await page.createCDPSession()
    await visit('n1')
    await see('#costs', /Failovers/)
    await network.send('Network.enable')
    await network.send('Network.setBlockedURLs', { urls: ['*/api/report*'] })
    await page.waitForSelector('#events.stale')
    await see('#health', /^healthy/)
    assert.deepEqual([await isGrey('#events'), await isGrey('#nodes')], [true, false])
    await network.detach()
  },

  async 'a time without a quorum is listed while it lasts, and afterwards by the nodes that were down'() {
    const survivor = await leader(),
      earlier = (await json('report')).outages.length
    await visit(survivor)
    const killedAt = Date.now()
    await kill(...others(survivor))
    await see('#events tbody tr', /no quorum\s+The cluster has had no quorum for/)
    const startedAt = Date.now()
    await start(...others(survivor))
    const { outages, failovers } = await json('report'),
      outage = outages.at(-1)
    assert.deepEqual([outages.length, outage.ongoing], [earlier + 1, undefined])
    assert.ok(Date.parse(outage.at) + outage.took_us / 1000 > startedAt)
    const lost = failovers
      .slice(-3)
      .filter(f => f.node !== survivor && Date.parse(f.at) < startedAt && Date.parse(f.at) > killedAt - 5000)
    assert.deepEqual([...new Set(lost.map(f => f.node))].toSorted(), others(survivor))
    assert.match(await cluster.baton('report'), new RegExp(`Times without a quorum: ${earlier + 1}\\n`))
    await kill(survivor)
    await visit(others(survivor)[0])
    await see('#events', /The cluster had no quorum for .*: nothing could be written/)
    await start(survivor)
  },

  async 'a failover tells the sessions in use from the idle ones'() {
    for (let i = 0; i < 200; i++) await request('PUT', `/v1/sessions/idle:${i}`, {}, cluster.urls()[i % 3])
    const client = connect({ nodes: cluster.urls(), credentials: 'ada' })
    for (let i = 0; i < 12; i++) await (await client.create({ id: `used:${i}` })).join()
    const { owner } = await json('session', 'show', 'used:0'),
      node = (await json('status')).nodes.find(n => n.name === owner)
    assert.ok(node.sessions > node.attached, JSON.stringify(node))
    await visit(others(owner)[0])
    await kill(owner)
    await see(
      '#events tbody tr',
      new RegExp(`${owner} was lost: .* had ${node.sessions} awake sessions, ${node.attached} in use`),
    )
    await open('#session?id=used:0')
    await see('#history', /owner lost/)
    await start(owner)
  },

  async 'the page works behind a proxy with TLS, also when a node is lost'() {
    await page.goto('about:blank')
    requested.length = 0
    const origin = await startProxy()
    await see('#sign-in', /Sign in/)
    assert.doesNotMatch(await textOf('#sign-in'), /not encrypted/)
    await signIn(viewerToken)
    await see('#health', /^healthy/)
    await kill('n1')
    await see('#nodes', /n1\s+unreachable/)
    await open('#sessions')
    await search('used:')
    await see('#list', /used:11/)
    assert.deepEqual(
      requested.filter(url => !url.startsWith(origin + '/baton/') && !url.startsWith('data:')),
      [],
    )
    assert.deepEqual(faults, [])
    assert.equal((await page.goto(origin + '/metrics')).status(), 403)
  },
}

await run(tests, cluster)
