// The clients of the tests: pages in Chromium and Firefox, and Node.js.
import { accessSync, constants } from 'node:fs'
import { delimiter, join } from 'node:path'
import * as baton from './baton.mjs'

const load = await import('./load.js') // it needs the WebSocket of baton.mjs

const programs = { chromium: ['chromium', 'chromium-browser', 'google-chrome'], firefox: ['firefox-esr', 'firefox'] }

// Puppeteer turns off what browsers do to pages in hidden tabs. The tests want it, and
// soon: timers that run once a minute, after 10 seconds instead of 5 minutes.
const throttled = [
  '--disable-background-timer-throttling',
  '--disable-backgrounding-occluded-windows',
  '--disable-renderer-backgrounding',
]
const chromiumArgs = ['--enable-features=IntensiveWakeUpThrottling:grace_period_seconds/10']

/** Returns the path of a program, or undefined. */
function find(names) {
  for (const dir of process.env.PATH.split(delimiter)) {
    for (const name of names) {
      try {
        accessSync(join(dir, name), constants.X_OK)
        return join(dir, name)
      } catch {
        /* it is elsewhere */
      }
    }
  }
}

/** Starts Chromium, with args, or Firefox. It throws if there is none, or none that runs here. */
export async function launch(name, ...args) {
  const { default: puppeteer } = await import('puppeteer-core')
  const executablePath = find(programs[name])
  if (!executablePath) throw new Error('it is not installed')
  return puppeteer.launch(
    name === 'firefox'
      ? { browser: 'firefox', executablePath }
      : {
          executablePath,
          ignoreDefaultArgs: throttled,
          args: [...args, ...chromiumArgs, ...(process.getuid() === 0 ? ['--no-sandbox'] : [])],
        },
  )
}

/** A client in a page. Its name is that of the browser. */
export class Page {
  constructor(browser) {
    Object.assign(this, { browser, name: browser.name })
  }

  /** Opens a session in a new page, as users of a cluster with credentials do. */
  async start(cluster, origin) {
    Object.assign(this, { cluster, origin, page: await this.browser.newPage() })
    this.id = 'page-' + crypto.randomUUID()
    await this.load()
  }

  async load(ticket) {
    const credentials = await this.cluster.baton('token', 'create', '--role', 'open', this.id)
    await this.page.goto(this.origin)
    // The client comes from a node, and connects to that node without being given any.
    await this.page.evaluate(
      async (node, credentials, id, ticket) => {
        Object.assign(window, { baton: await import(node + '/baton.js'), load: await import('/load.js') })
        window.run = await load.start(baton, { credentials }, id, ticket)
      },
      this.cluster.urls()[0],
      credentials,
      this.id,
      ticket,
    )
  }

  report(reset) {
    return this.page.evaluate(reset => load.report(run, reset), !!reset)
  }

  /** Ends the load, and returns its last report. */
  async stop() {
    const last = await this.page.evaluate(() => load.stop(run))
    await this.page.close()
    return last
  }

  /** Returns the error of a client without credentials. */
  unauthorized() {
    return this.page.evaluate(() =>
      baton
        .connect()
        .create()
        .then(
          () => 'none',
          e => e.code,
        ),
    )
  }

  /** Freezes the page, as Chromium does with one that was long in the background. */
  async freeze(state) {
    this.cdp ??= await this.page.createCDPSession()
    await this.cdp.send('Page.setWebLifecycleState', { state })
  }

  /** Reloads the page, and returns the report from before. */
  async reload() {
    const ticket = await this.page.evaluate(() => {
      run.halt = true
      return run.done.then(() => run.session.ticket)
    })
    const before = await this.report()
    await this.load(ticket)
    return before
  }
}

/** A client in this process. */
export class Local {
  name = 'Node.js ' + process.versions.node
  async start(cluster) {
    const id = 'node-' + crypto.randomUUID()
    this.run = await load.start(
      baton,
      { nodes: cluster.urls(), credentials: await cluster.baton('token', 'create', '--role', 'open', id) },
      id,
    )
  }
  report(reset) {
    return load.report(this.run, reset)
  }
  stop() {
    return load.stop(this.run)
  }
}
