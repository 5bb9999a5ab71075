// What happens to pages rather than to nodes: each page must continue, or say what is wrong.
import { createHash, X509Certificate } from 'node:crypto'
import { copyFileSync, readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { createServer } from 'node:tls'
import { fileURLToPath } from 'node:url'
import { Cluster } from './cluster.mjs'
import { launch, Page } from './clients.mjs'
import { Network } from './network.mjs'
import { calling, gap, say, served, sleep, table } from './watch.mjs'

const seconds = n => (n / 1000).toFixed(1) + ' s'

/** Tries all situations, and prints what pages noticed. */
export async function situations(browsers, cluster, origin, short) {
  const open = async cluster => {
    const pages = Object.values(browsers).map(b => new Page(b))
    for (const p of pages) await p.start(cluster, origin)
    await calling(pages)
    return pages
  }
  const lines = [],
    tried = (what, noticed) => {
      lines.push([what, noticed])
      say(what)
    }
  const without = async (what, pages, act) => tried(what, `continues; no reply for ${seconds(await gap(pages, act))}`)

  const pages = await open(cluster)
  for (const p of pages) {
    const refusal = await p.unauthorized()
    if (refusal !== 'not_authorised') throw new Error(`${p.name}: without credentials a page got ${refusal}`)
  }
  tried('no credentials', 'not_authorised')
  await reload(pages)
  tried('a reload', 'continues with its ticket')
  if (!short) {
    const hidden = await hide(browsers, pages)
    await without('a hidden tab, whose node is killed', hidden, async () =>
      cluster.restart((await served(hidden[0])).node, 'SIGKILL'),
    )
    for (const p of pages) await p.stop()
    await networks(open, without)
    if (browsers.chromium) {
      await proxied(cluster, origin, without)
      tried('an expired certificate', await expired(origin))
    }
  }
  console.log()
  table(['situation', 'the page'], lines)
}

async function reload(pages) {
  for (const p of pages) {
    const before = await p.reload(),
      [after] = await calling([p])
    if (after.last <= before.last)
      throw new Error(`after a reload the session counts ${after.last}, before ${before.last}`)
  }
}

/** Hides pages behind others for so long that browsers slow their timers, and returns those that are hidden. */
async function hide(browsers, pages) {
  for (const b of Object.values(browsers)) await (await b.newPage()).bringToFront()
  await sleep(11000)
  const hidden = []
  for (const p of pages) if (await p.page.evaluate(() => document.hidden)) hidden.push(p)
  if (!hidden.length) throw new Error('no page is hidden')
  return hidden
}

async function stopNode(cluster, pages, isVictim) {
  const report = await served(pages[0]),
    node = cluster.nodes.find(n => isVictim(n, report))
  node.proc.kill('SIGSTOP')
  await calling(pages)
  node.proc.kill('SIGCONT')
  await cluster.healthy()
}

/** Changes the network between pages and nodes. */
async function networks(open, without) {
  const network = new Network(),
    cluster = await Cluster.start(3, { network, args: [] })
  const pages = await open(cluster)
  await without('another network address', pages, () => network.changeAddress())
  await without('an owner that is stopped (SIGSTOP)', pages, () =>
    stopNode(cluster, pages, (n, report) => n.name === report.node),
  )
  await without("the page's node is stopped", pages, () =>
    stopNode(cluster, pages, (n, report) => n.port === report.port),
  )
  for (const p of pages) await p.stop()
  await cluster.stop()
}

/** Starts a Chromium that trusts a certificate which browsers do not know. */
function trusting(file) {
  const key = new X509Certificate(readFileSync(file)).publicKey.export({ type: 'spki', format: 'der' })
  return launch(
    'chromium',
    '--ignore-certificate-errors-spki-list=' + createHash('sha256').update(key).digest('base64'),
  )
}

/** Restarts all nodes behind a proxy that ends TLS. Its address is the only one that the page may use. */
async function proxied(cluster, origin, without) {
  const pair = join(cluster.pki, 'n1')
  let turn = 0
  const proxy = createServer({ cert: readFileSync(pair + '.crt'), key: readFileSync(pair + '.key') }, client => {
    const node = connect(cluster.nodes[turn++ % cluster.nodes.length].port, '127.0.0.1')
    for (const [from, into] of [
      [client, node],
      [node, client],
    ]) {
      from.pipe(into)
      from.on('close', () => into.destroy())
      from.on('error', () => {}) // close follows
    }
  })
  await new Promise(done => proxy.listen(0, '127.0.0.1', done))
  const browser = await trusting(pair + '.crt'),
    page = new Page(browser)
  const seen = Object.assign(Object.create(cluster), { urls: () => ['https://localhost:' + proxy.address().port] })
  await page.start(seen, origin)
  await calling([page])
  await without('a proxy, whose nodes restart in turn', [page], async () => {
    for (const n of cluster.nodes) await cluster.restart(n.name, 'SIGTERM')
  })
  await page.stop()
  await browser.close()
  proxy.close()
}

/** Replaces the certificate of a node by one that has expired, and back, and returns what a page said. */
async function expired(origin) {
  const cluster = await Cluster.start(1, { args: [] }),
    web = join(cluster.dir, 'web')
  const use = pair => {
    for (const ext of ['.crt', '.key']) copyFileSync(pair + ext, web + ext)
  }
  const known = join(cluster.pki, 'n1')
  use(known)
  const browser = await trusting(web + '.crt')
  cluster.args = ['--web-cert', web + '.crt', '--web-key', web + '.key']
  await cluster.restart('n1', 'SIGTERM')
  cluster.urls = () => ['https://127.0.0.1:' + cluster.nodes[0].port]
  const page = new Page(browser)
  await page.start(cluster, origin)
  await calling([page])

  use(fileURLToPath(new URL('testdata/expired', import.meta.url)))
  await cluster.relaunch('n1', 'SIGTERM')
  const status = () => cluster.baton('status', '--wait-healthy', '1s').catch(String)
  while (!(await status()).includes('the certificate of the web port ended')) await sleep(100)
  const begun = performance.now()
  let state
  do state = await page.report()
  while (!state.error)
  const noticed = `is ${state.is} after ${seconds(performance.now() - begun)}: “${state.error}”`
  use(known) // the node loads it by itself
  await calling([page])
  await browser.close()
  await cluster.stop()
  return noticed
}
