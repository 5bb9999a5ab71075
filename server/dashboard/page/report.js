// The overview's deploys and crashes.
import { $, badge, figure, name, render, sessionLink, span, table, timestamp } from './dom.js'
import { count, duration, plural, words } from './format.js'

const stops = {
  none: ['dim', 'start', 'started for the first time'],
  clean: ['dim', 'restart', 'restarted after a clean stop'],
  forced: ['warn', 'forced stop', 'restarted after a forced stop'],
  crash: ['bad', 'crash', 'restarted after a crash'],
}

function restartEvent(r) {
  const [tone, kind, text] = stops[r.stop]
  return {
    at: r.started_at,
    tone,
    kind,
    text: [
      `${r.node} ${text}`,
      r.stop === 'forced' &&
        ` that left ${plural(r.sessions_left, 'session')} and cut off ${plural(r.cut_off, 'call')}`,
      r.from_version && r.from_version !== r.version ? `, from version ${r.from_version} to ${r.version}` : '',
      r.reason && `: ${r.reason}`,
    ],
  }
}

function describeWait(f) {
  const election = `${duration(f.election_us)} for the election`
  if (f.sessions > 0 && !f.took_us)
    return `Their new owners are not recorded${f.election_us ? `; callers waited ${election}` : ''}.`
  if (f.sessions > 0)
    return `Callers waited up to ${duration(f.took_us)}${f.election_us ? `, including ${election}` : ''}.`
  return f.election_us
    ? `Callers waited up to ${election}.`
    : 'It did not lead and had no sessions, so nobody waited for a successor.'
}

const failoverEvent = f => ({
  at: f.at,
  tone: 'bad',
  kind: 'failover',
  text: [
    `${f.node} was lost: ${f.why}. `,
    f.sessions > 0 && `It had ${plural(f.sessions, 'awake session')}${f.in_use ? `, ${count(f.in_use)} in use` : ''}. `,
    describeWait(f),
  ],
})

const outageEvent = o => ({
  at: o.at,
  tone: 'bad',
  kind: 'no quorum',
  text: [
    o.cell ? `Cell ${o.cell}` : 'The cluster',
    o.ongoing
      ? ` has had no quorum for ${duration(o.took_us)}, as far as the nodes that respond can tell.`
      : ` had no quorum for ${duration(o.took_us)}: nothing could be written.`,
  ],
})

// A node of 0.7, which `baton dashboard` may ask, reports none.
const outagesOf = report => report.outages ?? []

const cutOffEvent = c => ({
  at: c.at,
  tone: 'warn',
  kind: 'cut off',
  text: [
    name(c.method),
    ' in ',
    sessionLink(c.session),
    c.identity && [' for ', name(c.identity)],
    ` on ${c.node}, after ${duration(c.ran_us)}: ${words(c.why)}`,
  ],
})

function jobEvent(j) {
  const job =
    j.kind === 'drain' ? `The drain of ${j.node}` : j.cell ? `The rebalance of cell ${j.cell}` : 'The rebalance'
  const state = {
    running: 'is running',
    paused: 'is paused',
    done: 'is done',
    cancelled: 'was cancelled',
    failed: 'failed',
  }[j.state]
  return {
    at: j.at,
    tone: j.state === 'done' ? 'dim' : 'warn',
    kind: j.kind,
    text: [
      `${job} ${state}: ${plural(j.moved, 'session')} moved`,
      j.remaining > 0 && `, ${count(j.remaining)} left`,
      j.pause_us.max > 0 && `, with pauses of up to ${duration(j.pause_us.max)}`,
      j.waiting && `; waiting: ${j.waiting}`,
      j.reason && `; ${j.reason}`,
      span('dim', ` (${j.by})`),
    ],
  }
}

/** Returns the restarts, failovers and outages as marks for a chart. */
export const marksOf = report => [
  ...report.restarts
    .filter(r => r.stop !== 'none')
    .map(r => ({ at: Date.parse(r.started_at), tone: stops[r.stop][0], label: `${r.node} ${stops[r.stop][2]}` })),
  ...report.failovers.map(f => ({ at: Date.parse(f.at), tone: 'bad', label: `${f.node} was lost` })),
  ...outagesOf(report).map(o => ({ at: Date.parse(o.at), tone: 'bad', label: 'no quorum' })),
]

export function showReport(report, jobs) {
  const restarts = report.restarts.filter(r => r.stop !== 'none'),
    stopsOfKind = kind => restarts.filter(r => r.stop === kind).length
  const { moves, failovers, worst_pause: pause } = report
  const outages = outagesOf(report),
    longestWait = Math.max(0, ...failovers.map(f => f.took_us))
  render($('report-end'), 'until ', timestamp(report.to))
  render(
    $('costs'),
    figure(
      'Restarts',
      count(restarts.length),
      restarts.length > 0 && `${stopsOfKind('crash')} crashed, ${stopsOfKind('forced')} forced`,
    ),
    figure('Failovers', count(failovers.length), longestWait > 0 && `longest ${duration(longestWait)}`),
    report.outages &&
      figure(
        'Times without a quorum',
        count(outages.length),
        outages.length > 0 && `${duration(outages.reduce((sum, o) => sum + o.took_us, 0))} in all`,
      ),
    figure('Sessions moved', count(moves.moved), moves.failed > 0 && `${plural(moves.failed, 'attempt')} aborted`),
    figure(
      'Calls cut off',
      span(report.cut_off_total ? 'warn' : '', count(report.cut_off_total)),
      report.cut_off_total > report.cut_off.length && `the last ${report.cut_off.length} are listed`,
    ),
    figure(
      'Worst pause of a client',
      pause ? duration(pause.pause_us) : '–',
      pause && [sessionLink(pause.session), pause.identity && [', ', name(pause.identity)]],
    ),
  )

  const isRecent = j =>
    j.state === 'running' || j.state === 'paused' || Date.parse(j.at) + j.took_us / 1000 >= Date.parse(report.from)
  const events = [
    ...report.restarts.map(restartEvent),
    ...failovers.map(failoverEvent),
    ...outages.map(outageEvent),
    ...report.cut_off.map(cutOffEvent),
    ...jobs.filter(isRecent).map(jobEvent),
  ]
  render(
    $('events'),
    table(
      events.sort((a, b) => Date.parse(b.at) - Date.parse(a.at)),
      report.unreachable
        ? `Nothing is recorded yet, and the records of ${report.unreachable.join(', ')} are missing.`
        : 'No node was restarted, drained or lost in this period.',
      ['Time', e => timestamp(e.at), 'narrow'],
      ['Event', e => badge(e.tone, e.kind), 'narrow'],
      ['Details', e => e.text],
    ),
  )
}
