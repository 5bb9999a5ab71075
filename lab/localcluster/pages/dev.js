// The page of `baton dev` that shows the user's application. It polls the dashboard's API, and the routes of localcluster.Page.

import { $, badge, html, name, render, sessionLink, span, table, timestamp } from './dashboard/dom.js'
import { bytes, count, duration, plural, words } from './dashboard/format.js'

const pollMs = 1000
/** The values of a session are read again when its description changes, and after this time: an item may change and keep its size. */
const rereadMs = 5000

async function request(path, options) {
  const response = await fetch(path, options)
  if (!response.ok) throw new Error(await response.text())
  return response.status === 204 ? undefined : response.json()
}

const button = (label, path, enabled = true) =>
  html('button', { 'data-path': path, ...(!enabled && { disabled: '' }) }, label)

const processCard = (title, state, note, ...buttons) =>
  html(
    'section',
    { class: 'card' },
    html('div', { class: 'head' }, html('h2', {}, title), state),
    html('p', { class: 'dim' }, note),
    html('div', { class: 'controls' }, buttons),
  )

function nodeCard({ name, state, leader, sessions }) {
  const act = (label, enabled = state !== 'down') => button(label, `nodes/${name}/${label.toLowerCase()}`, enabled)
  return processCard(
    name,
    badge(state === 'active' ? 'good' : state === 'down' ? 'bad' : 'warn', state),
    [plural(sessions, 'session'), leader && ', leader'],
    act('Kill'),
    act(state === 'draining' ? 'Undrain' : 'Drain'),
    act('Restart', true),
  )
}

async function showProcesses() {
  const { nodes, app, app_url: appURL } = await request('cluster'),
    connected = nodes.some(node => node.apps > 0)
  Object.assign($('own'), { hidden: !appURL, href: appURL ?? '' })
  render(
    $('processes'),
    nodes.map(nodeCard),
    !!app &&
      processCard(
        'App',
        connected ? badge('good', 'connected') : badge('bad', 'not connected'),
        name(app),
        button('Kill', 'app/kill'),
        button('Deploy', 'app/deploy'),
      ),
  )
}

async function showSessions() {
  const { sessions, more } = await request(
    `dashboard/api/sessions?${new URLSearchParams({ prefix: $('search').value })}`,
  )
  render(
    $('sessions'),
    table(
      sessions,
      'No sessions.',
      ['Id', s => [sessionLink(s.id), s.failed_work > 0 && [' ', badge('bad', plural(s.failed_work, 'failure'))]]],
      ['Node', s => (s.asleep ? span('dim', 'asleep') : s.owner)],
      ['Members', s => count(s.attached), 'number'],
      ['Size', s => bytes(s.bytes), 'number'],
    ),
    more && html('p', { class: 'empty' }, 'There are more: search for them.'),
  )
}

/** Shows the name of an app's field, alarm or collection as the app knows it. */
const ownName = stored => name(stored.replace(/^(baton\.app\/|app:)/, ''))
const isInternal = stored => stored.startsWith('baton.') && !stored.startsWith('baton.app/')

function value({ value = '', bytes: size }) {
  try {
    return html(
      'pre',
      {},
      new TextDecoder('utf-8', { fatal: true }).decode(Uint8Array.from(atob(value), c => c.charCodeAt(0))),
    )
  } catch {
    return span('dim', `${bytes(size)} that are not text`)
  }
}

const part = (title, note, rows, ...columns) =>
  rows?.length > 0 && [
    html('h3', {}, title, ' ', html('small', {}, note)),
    html('div', { class: 'scroll' }, table(rows, '', ...columns)),
  ]

function collectionPart({ collection: c, items, more }) {
  const note = `${c.kind} of ${plural(c.items, 'item')}${more ? `, the ${c.kind === 'list' ? 'last' : 'first'} ${items.length}` : ''}`
  return part(
    ownName(c.name),
    note,
    items,
    [c.kind === 'list' ? 'Number' : 'Key', item => name(item.key), 'narrow'],
    ['Value', value],
  )
}

const selectedSession = () => new URLSearchParams(location.hash.split('?')[1]).get('id')
let lastRead = {}

async function readValues(session) {
  const version = JSON.stringify([session.id, session.state_hash, session.contents?.collections, session.failed_work])
  const isCurrent =
    version === lastRead.version && (lastRead.values.collections.length === 0 || Date.now() - lastRead.at < rereadMs)
  if (!isCurrent)
    lastRead = { version, at: Date.now(), values: await request(`session?${new URLSearchParams({ id: session.id })}`) }
  return lastRead.values
}

async function showSession() {
  const id = selectedSession()
  if (!id) return render($('session'), html('p', { class: 'empty' }, 'Select a session to see its state.'))
  const { session, clients } = await request(`dashboard/api/session?${new URLSearchParams({ id })}`).catch(() => ({}))
  if (!session)
    return render(
      $('session'),
      html('h2', {}, name(id)),
      html('p', { class: 'empty' }, 'It has ended, or its node does not respond.'),
    )
  const { keys, collections, failures } = await readValues(session),
    { alarms, tasks } = session.contents
  if (id !== selectedSession()) return
  const fields = keys.filter(k => !isInternal(k.key))
  render(
    $('session'),
    html(
      'h2',
      {},
      name(id),
      ' ',
      html(
        'small',
        {},
        session.asleep ? 'asleep' : `on ${session.owner}`,
        !!session.identity && `, opened by ${session.identity}`,
      ),
    ),
    part('State', '', fields, ['Field', k => ownName(k.key), 'narrow'], ['Value', value]) ||
      html('p', { class: 'empty' }, 'No handler has changed the state.'),
    collections.map(collectionPart),
    part(
      'Clients',
      '',
      clients.clients,
      ['User', c => (c.identity ? name(c.identity) : span('dim', 'anonymous'))],
      ['Permission', c => c.permission],
      ['Via', c => c.via],
    ),
    part(
      'Alarms',
      '',
      alarms,
      ['Name', a => ownName(a.name)],
      ['Due', a => (a.due_in_us > 0 ? `in ${duration(a.due_in_us)}` : 'now')],
    ),
    part(
      'Tasks',
      '',
      tasks,
      ['Name', t => [ownName(t.name), ' ', name(t.key)]],
      ['State', t => [t.state, !!t.waits_for && [' for ', name(t.waits_for)]]],
      ['Steps', t => (t.steps ?? []).map(s => `${s.name} (${words(s.outcome)})`).join(', ')],
      ['Attempts', t => t.attempts, 'number'],
    ),
    part(
      'Failures',
      'listed until it succeeds, or until baton session discard',
      failures,
      ['Work', f => [f.kind, ' ', ownName(f.name)]],
      ['Error', f => [span('bad', words(f.code)), ' ', f.message]],
    ),
  )
}

async function showCalls() {
  const { methods } = await request('dashboard/api/top?window=5m')
  render(
    $('calls'),
    table(
      methods.filter(m => !isInternal(m.method)).sort((a, b) => a.method.localeCompare(b.method)),
      'No handler has run.',
      ['Handler', m => ownName(m.method)],
      ['Kind', m => words(m.kind)],
      ['Runs', m => count(m.calls), 'number'],
      ['Median', m => duration(m.latency_us.p50), 'number'],
      ['Slowest', m => duration(m.latency_us.max), 'number'],
      [
        'Errors',
        m =>
          span(
            'bad',
            Object.entries(m.codes ?? {})
              .map(([code, n]) => `${count(n)} ${code}`)
              .join(', '),
          ),
      ],
    ),
  )
}

async function showErrors() {
  render(
    $('errors'),
    table(
      await request('errors'),
      'No errors.',
      ['Time', e => timestamp(e.at), 'narrow'],
      ['From', e => e.source, 'narrow'],
      [
        'Text',
        e =>
          html(
            'pre',
            {},
            e.text.split('\n').map(line => html('div', {}, line)),
          ),
      ],
    ),
  )
}

/** Runs show for as long as the page is visible. A view that cannot be refreshed, as during an election, is dimmed. */
async function keepShowing(id, show) {
  for (; ; await new Promise(resolve => setTimeout(resolve, pollMs))) {
    if (!document.hidden)
      $(id).style.opacity = await show().then(
        () => '',
        () => '0.5',
      )
  }
}

$('processes').addEventListener('click', async ({ target }) => {
  if (!target.dataset.path) return
  render($('notice'))
  await request(target.dataset.path, { method: 'POST' })
    .then(showProcesses)
    .catch(error => render($('notice'), error.message.trim()))
})
$('search').addEventListener('input', () => showSessions().catch(() => {}))
addEventListener('hashchange', () => showSession().catch(() => {}))
for (const [id, show] of Object.entries({
  processes: showProcesses,
  sessions: showSessions,
  session: showSession,
  calls: showCalls,
  errors: showErrors,
}))
  keepShowing(id, show)
