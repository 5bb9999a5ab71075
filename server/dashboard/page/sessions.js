// The list of sessions, and the page of one session.
import { $, badge, figure, hashOf, html, name, render, sessionLink, span, table, timestamp } from './dom.js'
import { bytes, count, duration, words } from './format.js'

const appPrefix = 'baton.app/'

const expiryOf = s => (s.expires_in_s < 0 ? '–' : duration(s.expires_in_s * 1e6))
const nameOr = (text, missing) => (text ? name(text) : span('dim', missing))
const dueIn = us => (us > 0 ? `in ${duration(us)}` : span('warn', `${duration(-us)} ago`))

/** Shows the name of a key or an alarm, with the prefix of apps in a lighter colour. */
const storedName = text =>
  text.startsWith(appPrefix) ? span('name', span('dim', appPrefix), text.slice(appPrefix.length)) : name(text)

/** Shows a page of sessions. query has the prefix, owner, failures and after that selected it. */
export function showSessions({ sessions, more }, query) {
  render(
    $('list'),
    table(
      sessions,
      query.failures
        ? 'No such session keeps a failure.'
        : query.prefix
          ? 'No session has an id that begins with this text.'
          : 'There are no sessions.',
      ['Session', s => sessionLink(s.id)],
      ['Node', s => s.owner || span('dim', s.login ? 'login' : s.asleep ? 'asleep' : 'none')],
      ['User', s => nameOr(s.user || s.identity, '–')],
      ['Clients', s => count(s.attached), 'number'],
      ['Failed work', s => span(s.failed_work ? 'bad' : 'dim', count(s.failed_work)), 'number'],
      ['Size', s => bytes(s.bytes), 'number'],
      ['Expires in', expiryOf, 'number'],
    ),
  )
  render(
    $('pages'),
    !!query.after && html('a', { href: hashOf('sessions', { ...query, after: '' }) }, 'First page'),
    more && html('a', { id: 'next', href: hashOf('sessions', { ...query, after: sessions.at(-1).id }) }, 'Next page'),
  )
}

const card = (title, note, content) =>
  html(
    'section',
    { id: title.toLowerCase(), class: 'card' },
    html('h2', {}, title, ' ', html('small', {}, note)),
    html('div', { class: 'scroll' }, content),
  )

/** Returns the note for a list that may be cut short. */
const shownOf = (list, total) => total > list.length && `the first ${count(list.length)} of ${count(total)}`

function historyCard({ changes, acts }) {
  const events = [
    ...changes.map(c => ({
      at: c.at,
      text: [
        c.from
          ? `Moved from ${c.from} to ${c.owner}: ${words(c.reason).replace(/^owner fenced/, 'owner lost')}`
          : `${c.reason === 'woken' ? 'Woken' : 'Opened'} on ${c.owner}`,
        c.pause_us > 0 && `, paused for ${duration(c.pause_us)}`,
        c.from && c.by && span('dim', ` (${c.by})`),
      ],
    })),
    ...acts.map(a => ({
      at: a.at,
      text: [`Operator's act: ${a.act} `, a.detail && name(a.detail), span('dim', ` (${a.by})`)],
    })),
  ]
  return card(
    'History',
    '',
    table(
      events.sort((a, b) => Date.parse(b.at) - Date.parse(a.at)),
      'Nothing is recorded.',
      ['Time', e => timestamp(e.at), 'narrow'],
      ['Event', e => e.text],
    ),
  )
}

const failuresCard = failures =>
  card(
    'Failures',
    'listed until it succeeds, or until baton session discard',
    table(
      failures,
      '',
      ['Since', f => timestamp(f.at), 'narrow'],
      ['Id', f => span('dim', name(f.id))],
      [
        'Work',
        f => [f.kind, ' ', storedName(f.name), !!f.key && [' ', name(f.key)], !!f.to && [' to ', sessionLink(f.to)]],
      ],
      ['Error', f => [span('bad', words(f.code)), f.needs_retry && span('dim', ', waits for baton session retry')]],
    ),
  )

function taskState(t) {
  const tone = { running: 'good', held: 'bad', kept: 'bad' }[t.state] ?? 'dim'
  return [badge(tone, t.state), ' ', span('dim', taskDetail(t))]
}

function taskDetail(t) {
  if (t.state === 'kept') return ''
  if (t.state === 'held') return `because ${t.hold_reason}`
  if (t.waits_for) return ['for ', name(t.waits_for), ', which times out ', dueIn(t.due_in_us)]
  return t.node ? `on ${t.node}` : ['due ', dueIn(t.due_in_us)]
}

/** Shows the steps and waits of the tasks that have some. */
function stepsCard(tasks) {
  const rows = tasks.flatMap(task => (task.steps ?? []).map(step => ({ task, step })))
  const total = tasks.reduce((sum, t) => sum + (t.journal?.items ?? 0), 0)
  const tones = { done: 'good', resolved: 'good', failed: 'bad' }
  return (
    total > 0 &&
    card(
      'Steps',
      total > rows.length ? `the last ${count(rows.length)} of ${count(total)}` : 'values are not shown',
      table(
        rows,
        '',
        ['Task', ({ task }) => [name(task.name), !!task.key && [' ', name(task.key)]]],
        ['Step', ({ step }) => [span('dim', `${step.number}. ${step.kind} `), name(step.name)]],
        [
          'Outcome',
          ({ step }) => [
            badge(tones[step.outcome] ?? 'dim', words(step.outcome)),
            !!step.code && [' ', name(step.code)],
          ],
        ],
      ),
    )
  )
}

function contentCards(contents, { clients, total, unreachable }) {
  const { keys, key_count: keyCount, collections, alarms, tasks, streams } = contents
  return html(
    'div',
    { class: 'columns two' },
    card(
      'Keys',
      shownOf(keys, keyCount) || 'values are not shown',
      table(keys, 'No keys.', ['Key', k => storedName(k.key)], ['Size', k => bytes(k.bytes), 'number']),
    ),
    card(
      'Clients',
      unreachable ? `no response from ${unreachable.join(', ')}` : shownOf(clients ?? [], total),
      table(
        clients,
        'No client is attached.',
        ['Identity', c => nameOr(c.identity, 'anonymous')],
        ['Instance', c => span('dim', name(c.client))],
        ['Permission', c => c.permission],
      ),
    ),
    collections.length > 0 &&
      card(
        'Collections',
        'baton session items shows their items',
        table(
          collections,
          '',
          ['Collection', c => name(c.name)],
          ['Kind', c => c.kind],
          ['Items', c => count(c.items), 'number'],
          ['Size', c => bytes(c.bytes), 'number'],
        ),
      ),
    card(
      'Alarms',
      '',
      table(
        alarms,
        'No alarms.',
        ['Alarm', a => storedName(a.name)],
        ['Due', a => dueIn(a.due_in_us), 'number'],
        ['Repeats every', a => (a.every_us ? duration(a.every_us) : '–'), 'number'],
        ['Failures', a => span(a.failures ? 'bad' : 'dim', a.failures), 'number'],
      ),
    ),
    card(
      'Tasks',
      '',
      table(
        tasks,
        'No tasks.',
        ['Task', t => name(t.name)],
        ['Key', t => nameOr(t.key, '–')],
        ['State', taskState],
        ['Attempts', t => t.attempts, 'number'],
      ),
    ),
    stepsCard(tasks),
    streams?.length > 0 &&
      card(
        'Streams',
        '',
        table(
          streams,
          '',
          ['Stream', s => name(s.name)],
          ['Member', s => name(s.member)],
          ['State', s => badge(s.state === 'open' ? 'good' : 'dim', s.state)],
          ['Taken', s => count(s.taken), 'number'],
          ['Sent', s => count(s.sent), 'number'],
          ['Backlog', s => bytes(s.backlog_bytes), 'number'],
        ),
      ),
  )
}

function describeLifetime(s) {
  const ttl = s.ttl_s >= 0 && `TTL ${duration(s.ttl_s * 1e6)}`
  if (s.deadline) return ['deadline ', timestamp(s.deadline), ttl && `, ${ttl}`]
  return ttl ? [ttl, s.expires_in_s < 0 && ', held by a client, alarm or task'] : 'no TTL'
}

/** Shows the session id. The other fields are absent if it does not exist; gone then says why. */
export function showSession(id, { session: s, history, clients, gone = history?.gone }) {
  render(
    $('session'),
    html('div', {}, html('p', { class: 'dim' }, 'Session'), html('h1', {}, name(id))),
    gone && html('p', { class: 'card' }, `This session does not exist: ${words(gone)}.`),
    s &&
      html(
        'dl',
        { class: 'card figures' },
        figure('Node', s.owner || (s.login ? 'login' : s.asleep ? 'asleep' : 'none'), [
          s.migration ? 'moving' : `epoch ${s.epoch}`,
          s.cell && `, cell ${s.cell}`,
        ]),
        s.login || s.user ? figure('User', nameOr(s.user, 'anonymous')) : figure('Opened by', s.identity || '–'),
        figure('Size', bytes(s.bytes), 'of the disk budget'),
        figure('Expires in', expiryOf(s), describeLifetime(s)),
      ),
    s?.contents.failures.length > 0 && failuresCard(s.contents.failures),
    s && contentCards(s.contents, clients),
    history && historyCard(history),
  )
}
