// The overview's totals, cells and nodes.
import { $, badge, bar, figure, render, span, table } from './dom.js'
import { bytes, count, duration, plural, round } from './format.js'
import { showSites } from './sites.js'

let previous, commandRate

/** Updates commandRate from the counters of the nodes that are in both statuses and have not restarted. */
function measureCommands(status) {
  const seconds = previous && (new Date(status.at) - new Date(previous.at)) / 1000
  if (seconds > 0) {
    commandRate =
      status.nodes.reduce((sum, n) => {
        const before = previous.nodes.find(p => p.id === n.id && p.reachable)
        return sum + (before ? Math.max(0, n.batch.commands - before.batch.commands) : 0)
      }, 0) / seconds
  }
  previous = status
}

function stateBadge(n) {
  if (!n.reachable) return badge('bad', 'unreachable')
  if (n.state === 'fenced') return badge('bad', 'rejoining')
  if (n.state === 'draining') return badge('warn', n.sessions ? `draining, ${count(n.sessions)} left` : 'drained')
  return badge(n.state === 'active' && !n.faults?.length ? 'good' : 'bad', n.state)
}

function cellBadge(c) {
  if (!c.reachable) return badge('bad', 'unreachable')
  return c.trouble ? badge('bad', 'not healthy') : badge(c.state === 'active' ? 'good' : 'warn', c.state)
}

function describeHandoff(c, paused) {
  if (c.obstacle) return span('warn', c.obstacle)
  if (c.handoff)
    return `${plural(c.handoff.slots, 'slot')} to ${c.handoff.to}, ${plural(c.handoff.remaining, 'session')} left`
  return span('dim', paused ? 'paused' : '–')
}

function showCells({ cells, handoffs_paused: paused }) {
  $('cells').parentElement.hidden = !cells
  render(
    $('cells'),
    cells &&
      table(
        cells,
        '',
        ['Cell', c => c.name],
        ['State', cellBadge],
        ['Leader', c => c.leader || '–'],
        ['Sessions', c => (c.reachable ? count(c.sessions) : '–'), 'number'],
        ['Slots', c => count(c.slots), 'number'],
        ['Share', c => count(c.share), 'number'],
        ['Handoff', c => describeHandoff(c, paused)],
      ),
  )
}

function describeTolerance({ cells, failure_tolerance: tolerance }) {
  if (!cells)
    return tolerance < 0
      ? 'There is no quorum: nothing can be written.'
      : tolerance
        ? `The cluster survives the loss of ${plural(tolerance, 'voter')}.`
        : 'The cluster cannot lose a voter.'
  return tolerance < 0
    ? 'A cell has no quorum: its sessions are not served.'
    : tolerance
      ? `Each cell survives the loss of ${plural(tolerance, 'voter')}.`
      : 'A cell cannot lose a voter.'
}

function describeSessions({ total, logins, migrating, asleep }) {
  const others = `${count(migrating)} moving, ${count(asleep)} asleep`
  if (!logins) return others
  return logins === total ? 'all are logins' : `${plural(logins, 'login')}, ${others}`
}

function budgetFigure(name, budget) {
  const used = budget.used / budget.limit || 0
  return figure(name, bytes(budget.used), [
    `${used < 0.01 ? '< 1' : Math.round(100 * used)} % of ${bytes(budget.limit)}`,
    bar(used),
  ])
}

/** The window of moments that the continuous backup can restore. at is the time of the status. */
function backupFigure({ backup, at }) {
  if (!backup?.continuous) return figure('Backup', backup?.paused ? 'paused' : 'none', 'nothing is uploaded')
  const ago = time => duration(Math.max(1e6, 1000 * (new Date(at) - new Date(time))))
  const end = backup.unarchived_us ? `${duration(Math.max(1e6, backup.unarchived_us))} ago` : 'now'
  if (!backup.first) return figure('Restorable', '–', backup.awaits_base ? 'waiting for a base' : `until ${end}`)
  const holes = backup.losses ? span('bad', ', with lost files') : backup.last_gap && ', perhaps with gaps'
  return figure('Restorable', ago(backup.first), [`back from now, until ${end}`, holes])
}

export function showCluster(status) {
  const { sessions, cells } = status
  measureCommands(status)
  render(
    $('summary'),
    plural(status.nodes.length, 'node'),
    cells && ` in ${plural(cells.length, 'cell')}`,
    '. ',
    describeTolerance(status),
  )
  showCells(status)
  showSites(status)
  render(
    $('totals'),
    figure('Sessions', count(sessions.total), describeSessions(sessions)),
    figure(
      'With clients',
      count(sessions.attached),
      plural(
        status.nodes.reduce((sum, n) => sum + n.conns.open, 0),
        'connection',
      ),
    ),
    status.keys > 0 && figure('Redis keys', count(status.keys)),
    figure('Writes to the log', commandRate === undefined ? '–' : round(commandRate), 'per second'),
    budgetFigure('Redis budget', status.redis_budget),
    budgetFigure('Disk budget', status.disk_budget),
    backupFigure(status),
  )

  const reported = cell => n => (n.reachable ? cell(n) : '–')
  const newest = cell => Math.max(...status.nodes.filter(n => n.cell === cell).map(n => n.applied_index))
  const leader = cell => (cells ? cells.find(c => c.name === cell).leader : status.leader)
  render(
    $('nodes'),
    table(
      status.nodes.toSorted((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true })),
      'No node has registered.',
      ['Node', n => n.name],
      ...(cells ? [['Cell', n => n.cell]] : []),
      ['State', stateBadge],
      [
        'Role',
        n =>
          n.name === leader(n.cell)
            ? 'leader'
            : span('dim', n.voter ? 'voter' : cells && !n.reachable ? '–' : 'no vote'),
      ],
      ['Sessions', n => count(n.sessions), 'number'],
      ['Connections', reported(n => count(n.conns.open)), 'number'],
      ['Apps', reported(n => count(n.apps ?? 0)), 'number'],
      ['Free disk', reported(n => span(n.storage.disk_low ? 'bad' : '', bytes(n.storage.disk_free_bytes))), 'number'],
      ['Disk sync, p99', reported(n => duration(n.fsync_p99_us)), 'number'],
      ['Entries behind', reported(n => count(newest(n.cell) - n.applied_index)), 'number'],
      ['Address', n => span('dim', `${n.endpoint.host}:${n.endpoint.user_port}`)],
      ['Version', n => span('dim', n.version)],
    ),
  )
}
