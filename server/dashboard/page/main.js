// Signs in, selects a view by the URL's fragment, and polls its data.
import { showCluster } from './cluster.js'
import { $, hashOf, html, render } from './dom.js'
import { showCharts, showLoad } from './load.js'
import { marksOf, showReport } from './report.js'
import { showSession, showSessions } from './sessions.js'

// Figures look stale after pollMs and lateMs without a response. That must be less than three seconds.
const pollMs = 1000,
  lateMs = 1500,
  typingMs = 200,
  timeoutMs = 20_000
const windowsMs = { '5m': 300_000, '15m': 900_000, '1h': 3_600_000 }
const goneCodes = ['unknown_session', 'session_closed', 'session_expired']

// The token stays in this tab, and is sent only in a header. A cookie would also be sent to the
// host's other ports.
const tokenKey = 'baton-dashboard-token'

/** Aborts the polling of the current view. */
let polling = new AbortController()

/** The timer that starts a search after a pause in typing. */
let typing

/** The messages above the view: lists of [tone, text], by the path that reported them. */
const notices = new Map()

const pause = () => new Promise(resolve => setTimeout(resolve, pollMs))

function setNotices(path, list) {
  notices.set(path, list)
  const unique = new Map([...notices.values()].flat().map(([tone, text]) => [text, tone]))
  render(
    $('notices'),
    [...unique].map(([text, tone]) => html('li', { class: tone }, text)),
  )
}

/** Returns the response to a request of the API. It throws an Error with the status and the code. */
async function get(path, params, signal) {
  const token = sessionStorage.getItem(tokenKey)
  const response = await fetch(`api/${path}?${new URLSearchParams(params)}`, {
    headers: token ? { authorization: `Bearer ${token}` } : {},
    signal: AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)]),
  }).catch(() => {
    throw new Error('The server of this page does not respond. Retrying.')
  })
  if (response.ok) return response.json()
  const body = await response
    .json()
    .catch(() => ({ message: `The server of this page responds with status ${response.status}. Retrying.` }))
  throw Object.assign(new Error(body.message), { status: response.status, code: body.code })
}

/** Greys out the figures of a path that are not current. Without a current status, none are. */
function setStale(path, isStale) {
  const elements = path === 'status' ? [document.body] : document.querySelectorAll(`[data-output~=${path}]`)
  for (const element of elements) element.classList.toggle('stale', isStale)
  if (path === 'status' && isStale) showHealth('warn', 'not current')
}

/**
 * Passes the responses of a path to show, until the view changes. show may return notices. onError
 * returns true if it has dealt with an error. Paths are polled separately, so that the status is
 * current also while other requests wait for a leader.
 */
async function poll(path, params, show, onError) {
  const { signal } = polling
  if (path !== 'status') setStale(path, true) // the figures may be from an earlier visit of the view
  while (!signal.aborted) {
    const late = setTimeout(() => signal.aborted || setStale(path, true), lateMs)
    try {
      const response = await get(path, params, signal)
      if (signal.aborted) return
      setStale(path, false)
      setNotices(path, show(response) ?? [])
    } catch (e) {
      if (signal.aborted) return
      if (e.status === 401)
        return signOut(
          sessionStorage.getItem(tokenKey) ? 'The token is unknown, revoked or expired, or not for the dashboard.' : '',
        )
      setStale(path, true)
      setNotices(path, onError?.(e) ? [] : [['bad', e.message]])
    } finally {
      clearTimeout(late)
    }
    await pause()
    while (document.hidden && !signal.aborted) {
      setStale(path, true)
      await pause()
    }
  }
}

function showView(id) {
  for (const view of document.querySelectorAll('.view')) view.hidden = view.id !== id
  for (const element of document.querySelectorAll('.private')) element.hidden = id === 'sign-in'
  for (const link of document.querySelectorAll('nav a')) link.ariaCurrent = link.hash.startsWith(`#${id}`)
  $('sign-out').hidden = !sessionStorage.getItem(tokenKey)
}

function signOut(reason) {
  polling.abort()
  sessionStorage.removeItem(tokenKey)
  for (const element of document.querySelectorAll('[data-output], #notices, #health')) element.replaceChildren()
  document.body.classList.remove('stale')
  $('refusal').textContent = reason
  $('unencrypted').hidden = isSecureContext
  showView('sign-in')
  $('token').focus()
}

function showHealth(tone, text) {
  $('health').className = `badge private ${tone}`
  render($('health'), text)
}

/** Polls the cluster's status for the header, and passes it to show. */
function pollStatus(show) {
  poll(
    'status',
    {},
    status => {
      status.nodes ??= []
      showHealth(status.healthy ? 'good' : 'bad', status.healthy ? 'healthy' : 'not healthy')
      show?.(status)
      const faults = [status.trouble, status.backup?.error && `Backups are failing: ${status.backup.error}`].filter(
        Boolean,
      )
      return [...faults.map(text => ['bad', text]), ...(status.advice ?? []).map(text => ['warn', text])]
    },
    () => showHealth('bad', 'no response'),
  )
}

const missingNotices = nodes =>
  nodes ? [['warn', `The figures of ${nodes.join(', ')} are missing from this period.`]] : []

function openOverview() {
  const period = $('window').value,
    by = $('by').value
  let top,
    report,
    jobs = []
  const draw = () => {
    if (top) showCharts(top, windowsMs[period], report ? marksOf(report) : [])
    if (report) showReport(report, jobs)
  }
  addEventListener('resize', draw, { signal: polling.signal })
  pollStatus(showCluster)
  poll('top', { window: period, by }, response => {
    showLoad((top = response), by)
    draw()
    return missingNotices(top.unreachable)
  })
  poll('report', { window: period }, response => {
    report = response
    draw()
    return missingNotices(report.truncated)
  })
  poll('jobs', {}, response => {
    jobs = response
    draw()
  })
}

function openSessions({ prefix = '', owner = '', failures = '', after = '' }) {
  $('prefix').value = prefix
  $('failing').checked = $('owner').disabled = !!failures
  pollStatus(status => {
    render(
      $('owner'),
      html('option', { value: '' }, 'All nodes'),
      status.nodes
        .map(n => n.name)
        .sort()
        .map(value => html('option', { value }, value)),
    )
    $('owner').value = owner
  })
  const query = { prefix, owner, failures, after }
  const clear = () => ['list', 'pages'].forEach(id => render($(id)))
  clear()
  poll('sessions', query, page => showSessions(page, query), clear)
}

function openSession({ id = '' }) {
  $('session').replaceChildren()
  showSession(id, {})
  pollStatus()
  poll(
    'session',
    { id },
    response => showSession(id, response),
    e => {
      if (!goneCodes.includes(e.code)) return false
      setStale('session', false)
      showSession(id, { gone: e.code })
      return true
    },
  )
}

const views = new Map([
  ['overview', openOverview],
  ['sessions', openSessions],
  ['session', openSession],
])

function route() {
  const [, requested, query] = /^#?(\w*)\??(.*)/.exec(location.hash),
    view = views.has(requested) ? requested : 'overview'
  polling.abort()
  polling = new AbortController()
  clearTimeout(typing)
  notices.clear()
  showView(view)
  views.get(view)(Object.fromEntries(new URLSearchParams(query)))
}

/** Searches without adding an entry to the browser's history. */
function search() {
  const filter = $('failing').checked ? { failures: '1' } : { owner: $('owner').value }
  history.replaceState(null, '', hashOf('sessions', { prefix: $('prefix').value, ...filter }))
  route()
}

$('prefix').oninput = () => {
  clearTimeout(typing)
  typing = setTimeout(search, typingMs)
}
$('owner').onchange = $('failing').onchange = search
$('window').onchange = $('by').onchange = window.onhashchange = route
$('sign-out').onclick = () => signOut('')
$('sign-in').onsubmit = e => {
  e.preventDefault()
  // Percent-encoding leaves a real token unchanged, and makes any other text a valid header.
  sessionStorage.setItem(tokenKey, encodeURI($('token').value.trim()))
  $('token').value = ''
  route()
}
route()
