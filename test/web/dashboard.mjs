// The dashboard in Chromium, against three nodes and an app. `make test-web` runs it.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { duration } from '../../server/dashboard/page/format.js'
import { Keys } from './baton.mjs'
import { launch } from './clients.mjs'
import { Shop } from './shop.mjs'
import { openViewer } from './viewer.mjs'

const [browser, shop] = await Promise.all([launch('chromium'), Shop.start()]),
  { cluster } = shop
const { page, requested, faults, textOf, textsOf, see, open, signIn, search, run } = await openViewer(browser),
  url = shop.dashboardURL('n1')

const tests = {
  async 'only a token for the dashboard signs in'() {
    await page.goto(url)
    await signIn(shop.backendToken)
    await see('#refusal', /not for the dashboard/)
    await signIn(shop.dashboardToken)
    await see('#health', /^healthy/)
    await page.reload()
    await see('#totals', /Redis budget/)
    assert.doesNotMatch(await textOf('body'), /memory/i)
    assert.deepEqual(await browser.cookies(), [])
  },

  async 'the overview shows the slow method, the errors, the hot session and the cut-off call'() {
    await Promise.all(Array.from({ length: 60 }, (_, i) => shop.call(`cart:${100 + i}`, 'add', 'tea')))
    await Promise.all(Array.from({ length: 50 }, () => shop.call('cart:hot', 'add', 'tea')))
    await Promise.all([
      shop.call('cart:100', 'quote'),
      shop.call('cart:101', 'redeem', 'expired'),
      shop.call('cart:stuck', 'export'),
    ])
    await see('#methods tbody tr', /^cart:export/)
    await see('#methods', /redeem.*1 \(100 %\)\s+application_error/)
    await see('#hottest tbody tr', /^cart:hot/)
    await see('#events', /cut off\s+\S*export in cart:stuck .*time limit/)
    await page.select('#by', 'time')
    await see('#hottest tbody tr', /^cart:stuck/)
    assert.match((await textsOf('#calls-chart .value-tick')).join(), /^0(,[\d.]+\/s){2,}$/)
    assert.match((await textsOf('#latency-chart .value-tick')).join(), /^0(,[\d.]+ m?s){2,}$/)
    assert.match((await textsOf('#errors-chart .time-tick')).join(), /\d\d:\d\d/)
    const apps = (await textsOf('#nodes th')).indexOf('Apps') + 1
    assert.deepEqual(await textsOf(`#nodes td:nth-child(${apps})`), ['1', '1', '1'])
  },

  async 'sessions are searched and paged'() {
    await open('#sessions')
    await search('cart:1')
    await see('#list', /cart:100[^]*cart:149[^\n]*$/)
    await page.locator('#next[href*="prefix=cart"]').click()
    await see('#list', /Expires in\s+cart:150[^]*cart:159[^\n]*$/)
    await search('nothing')
    await see('#list', /No session has/)
  },

  async 'a session shows its keys, clients, alarms and tasks, but no values'() {
    await (await shop.attach('cart:ada', 'ada')).call('checkout', 'order-7')
    await search('cart:ada')
    await see('#list', /cart:ada/)
    await page.locator('#list a').click()
    await see('#keys', /baton\.app\/address\s+\d+ B/)
    await see('#clients', /ada\s+[0-9a-f]+\s+close/)
    await see('#alarms', /abandon\s+in 4[\d.]+ min[^]*reprice.*\t5 min/)
    await see('#tasks', /cart:charge\s+order-7\s+running on n\d/)
    assert.doesNotMatch(await page.content(), /Analytical/)
    assert.match(
      await cluster.baton('session', 'show', 'cart:ada'),
      /key "baton.app\/address"[^]*alarm "baton.app\/abandon"[^]*task "cart:charge"/,
    )
    await open('#session?id=missing')
    await see('#session', /does not exist/)
  },

  async 'hostile names stay text'() {
    const markup = '"><img src=x onerror=hacked=1><script>hacked=1</script>',
      id = `${markup}#?&id=../%00+`
    await new Keys(await shop.attach(id, markup)).put(markup + '\u202e\n', markup)
    assert.equal(await shop.call(id, encodeURIComponent(markup)), 404)
    await open('#sessions')
    await search(markup)
    await see('#list', /^[^]*onerror[^]*onerror/)
    assert.deepEqual(await textsOf('#list a'), [id])
    await page.locator('#list a').click()
    await see('#keys', /<\/script>\\u\{202e\}\\u\{a\}/)
    assert.equal(await textOf('#session h1'), id)
    await open('#overview')
    await see('#methods', /kv\.put/)
    assert.deepEqual(
      await page.evaluate(() => [window.hacked ?? null, document.querySelectorAll('main img, main script').length]),
      [null, 0],
    )
    assert.deepEqual(faults, [])
    await assert.rejects(
      page.evaluate(() => {
        document.body.innerHTML = '<b>'
      }),
      /TrustedHTML/,
    )
    faults.length = 0
  },

  async 'a node with sessions is not called drained'() {
    await cluster.baton('drain', 'n2', '--rate', '1', '--detach')
    await see('#nodes', /n2\s+draining, \d+ left/)
    await see('#events', /The drain of n2 is running: .* \d+ left/)
    assert.doesNotMatch(await textOf('body'), /drained/)
    await cluster.baton('drain', 'n2', '--cancel')
    await cluster.baton('undrain', 'n2')
  },

  async 'the time of a failover includes the election'() {
    const node = await shop.crashLeaderWith('cart:ada')
    await see('#events', new RegExp(`${node} restarted after a crash`))
    const [, took, election] = await see(
      '#events',
      new RegExp(`${node} was lost.* waited up to (.*), including (.*) for the election`),
    )
    const failover = JSON.parse(await cluster.baton('report', '--json')).failovers.at(-1)
    assert.deepEqual([took, election], [duration(failover.took_us), duration(failover.election_us)])
  },

  async 'the overview shows a site, its quota and its refusals'() {
    const token = await cluster.baton('token', 'create', 'blog', '--prefix', 'login:blog:', '--sessions', '1')
    for (const user of ['ada', 'bob']) {
      const response = await fetch(`${cluster.urls()[0]}/v1/logins/blog/save`, {
        method: 'POST',
        headers: { authorization: `Bearer ${token}` },
        body: JSON.stringify({ new_cookie: user, user, value: 'e30=' }),
      })
      await response.arrayBuffer()
    }
    await see('#logins', /blog\s+1\s+0\s+0[^]*blog\s+1 of 1 sessions/)
    await see('#login-requests', /blog\s+save\s+2\s[^]*quota_exceeded 1/)
    await see('#notices', /quota of sessions of token blog is 100% full/)
  },

  async 'a drained node names its drain also after a crash'() {
    await cluster.baton('drain', 'n3')
    await cluster.restart('n3', 'SIGKILL')
    assert.match(await cluster.baton('status'), /n3 .* drained by admin/)
    await see('#notices', /n3 .* drained by admin/)
    await see('#nodes', /n3\s+drained/)
  },

  async 'a revoked token is signed out, and was in no URL or log'() {
    await cluster.baton('token', 'revoke', 'team')
    await see('#refusal', /revoked/)
    assert.doesNotMatch(await page.content(), /cart:/)
    assert.equal(await page.evaluate(() => sessionStorage.length), 0)
    const logs = cluster.nodes.map(n => readFileSync(join(cluster.dir, n.name + '.log'), 'utf8'))
    assert.ok(![...requested, page.url(), ...logs].some(text => text.includes(shop.dashboardToken)))
    assert.deepEqual(
      requested.filter(r => !r.startsWith(url) && !r.startsWith('data:')),
      [],
    )
  },

  async '`baton dashboard` needs no token'() {
    const [line] = await once(cluster.spawn('dashboard', '--http', '127.0.0.1:0', '--json').stdout, 'data')
    await page.goto(JSON.parse(line).page)
    await see('#hottest', /cart:/)
    assert.deepEqual(faults, [])
  },
}

await run(tests, cluster)
