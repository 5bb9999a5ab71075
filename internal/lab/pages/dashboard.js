// The page of `baton dashboard`. It asks for the state of the cluster each second.
const $ = id => document.getElementById(id)
const number = n => n.toLocaleString('en')
const bytes = b => b < 1 << 20 ? Math.ceil(b / 1024) + ' kB' : b < 1 << 30 ? Math.round(b / 2 ** 20) + ' MB' : +(b / 2 ** 30).toFixed(1) + ' GB'
const time = us => us < 1e6 ? (us / 1000).toFixed(us < 1e4 ? 1 : 0) + ' ms' : (us / 1e6).toFixed(1) + ' s'
const clock = at => new Date(at).toLocaleString([], { dateStyle: 'short', timeStyle: 'medium', hour12: false })
const put = (parent, ...texts) => parent.replaceChildren(...texts.map(t => {
  const li = document.createElement('li')
  li.append(...[t].flat())
  return li
}))

/** Returns the copy of a template that belongs to key, a new one the first time. */
const copies = new Map()
function copy(template, parent, key) {
  if (!copies.has(template + key)) {
    copies.set(template + key, $(template).content.firstElementChild.cloneNode(true))
    parent.append(copies.get(template + key))
  }
  return copies.get(template + key)
}

// ---- Figures, each with its last two minutes

const past = new Map(), points = 120

function figure(name, value, text = number(value)) {
  const el = copy('figure', $('figures'), name), all = past.get(name) ?? []
  past.set(name, [...all, value].slice(-points))
  el.querySelector('dt').textContent = name
  el.querySelector('dd').textContent = text
  const top = Math.max(1, ...past.get(name)), first = points - past.get(name).length
  el.querySelector('polyline').setAttribute('points', past.get(name).map((v, i) => `${first + i},${23 - 22 * v / top}`).join(' '))
}

let written // commands and when they were counted
function writes(nodes) {
  const now = { n: nodes.reduce((sum, n) => sum + n.batch.commands, 0), at: performance.now() }
  const rate = written ? Math.max(0, now.n - written.n) / (now.at - written.at) * 1000 : 0
  written = now
  return Math.round(rate)
}

// ---- Nodes

function showNode(n, st) {
  const el = copy('node', $('nodes'), n.name), badge = el.querySelector('.badge')
  const state = n.reachable ? n.state : n.state === 'active' ? 'not reachable' : n.state
  el.classList.toggle('down', !n.reachable)
  el.querySelector('h2').textContent = n.name
  badge.textContent = [state, n.name === st.leader && 'leader', !n.voter && 'no vote'].filter(Boolean).join(', ')
  badge.classList.toggle('bad', state !== 'active')
  const rows = { sessions: number(n.sessions), clients: number(n.conns.open), 'disk, p99': time(n.fsync_p99_us), behind: number(Math.max(0, st.applied_index - n.applied_index)) }
  el.querySelector('dl').replaceChildren(...Object.entries(rows).map(([k, v]) => {
    const row = document.createElement('div'), dt = document.createElement('dt'), dd = document.createElement('dd')
    dt.textContent = k
    dd.textContent = n.reachable || k === 'sessions' ? v : '–'
    row.append(dt, dd)
    return row
  }))
  el.querySelector('.count').textContent = [n.suspicion, ...n.faults.map(f => f.message)].filter(Boolean).join('; ') ||
    `${n.endpoint.host}:${n.endpoint.user_port}, version ${n.version || 'not known'}`
}

function showNodes(st) {
  for (const [key, el] of copies) {
    if (key.startsWith('node') && !st.nodes.some(n => key === 'node' + n.name)) {
      el.remove()
      copies.delete(key)
    }
  }
  st.nodes.sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true })).forEach(n => showNode(n, st))
}

// ---- What happened

function showEvents({ jobs, failovers }) {
  const events = jobs.map(j => {
    const what = j.kind === 'drain' ? `${j.node} is drained` : 'sessions are spread'
    const how = j.state === 'running' ? `${number(j.moved)} moved, ${number(j.remaining)} left${j.waiting ? `, waits: ${j.waiting}` : ''}`
      : `${j.state}, ${number(j.moved)} moved, pauses up to ${time(j.pause_us.max)}${j.reason ? `: ${j.reason}` : ''}`
    return { at: j.at, text: `${what} (${j.by}): ${how}` }
  }).concat(failovers.map(f => ({
    at: f.fenced_at ?? f.suspected_at,
    text: `${f.node} was lost: ${f.why}. ` + (f.assigned_at ? `${number(f.sessions)} sessions with clients got new owners within ${time((new Date(f.assigned_at) - new Date(f.suspected_at)) * 1000)}` : 'Its sessions get new owners'),
  })))
  events.sort((a, b) => new Date(b.at) - new Date(a.at))
  put($('events'), ...events.slice(0, 12).map(e => {
    const t = document.createElement('time')
    t.textContent = clock(e.at)
    return [t, e.text]
  }))
  if (!events.length) put($('events'), 'No node was drained or lost lately.')
}

// ---- One session

$('find').onsubmit = async e => {
  e.preventDefault()
  const r = await fetch('/session?' + new URLSearchParams(new FormData(e.target)))
  if (!r.ok) return $('session').replaceChildren(await r.text())
  const { session: s, history: h } = await r.json(), p = document.createElement('p'), ol = document.createElement('ol')
  p.textContent = s ? `On ${s.owner || 'no node at present'}, ${s.attached} client${s.attached === 1 ? '' : 's'} attached, ${bytes(s.bytes)}${s.identity && `, opened by ${s.identity}`}` +
    (s.expires_in_s < 0 ? '' : `, expires in ${number(s.expires_in_s)} s`) : `There is no such session any more: ${h.gone.replaceAll('_', ' ')}`
  const events = h.changes.map(c => ({ at: c.at, text: `${c.from ? `from ${c.from} to ${c.owner}` : `opened on ${c.owner}`}: ${c.reason.replaceAll('_', ' ')}${c.by && `, by ${c.by}`}${c.pause_us ? `, paused for ${time(c.pause_us)}` : ''}` }))
    .concat(h.acts.map(a => ({ at: a.at, text: `${a.act} by ${a.by}` })))
  events.sort((a, b) => new Date(b.at) - new Date(a.at))
  put(ol, ...events.map(e => {
    const t = document.createElement('time')
    t.textContent = clock(e.at)
    return [t, e.text]
  }))
  $('session').replaceChildren(p, ol)
}

// ---- All of it, each second

async function show() {
  const health = $('health')
  try {
    const r = await fetch('/cluster')
    if (!r.ok) throw Error(await r.text())
    const c = await r.json(), st = c.status
    health.textContent = st.healthy ? 'healthy' : 'not healthy'
    health.className = st.healthy ? 'badge good' : 'badge bad'
    $('lead').textContent = c.trouble || (st.failure_tolerance > 0 ? `${st.failure_tolerance} more node${st.failure_tolerance > 1 ? 's' : ''} may fail.` : 'No further node may fail.')
    put($('advice'), ...c.advice)
    figure('sessions', st.sessions.total)
    figure('with clients', st.sessions.attached)
    figure('moving now', st.sessions.migrating)
    if (st.keys) figure('Redis keys', st.keys)
    figure('writes a second', writes(st.nodes))
    figure('memory', st.byte_budget.used, `${bytes(st.byte_budget.used)} of ${bytes(st.byte_budget.limit)}`)
    showNodes(st)
    showEvents(c)
  } catch (e) {
    health.textContent = 'no answer'
    health.className = 'badge bad'
    $('lead').textContent = e instanceof TypeError ? '`baton dashboard` has ended.' : e.message
  }
}

for (;;) {
  if (!document.hidden) await show()
  await new Promise(done => setTimeout(done, 1000))
}
