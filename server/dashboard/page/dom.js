// Builds elements. Clients choose ids, keys and identities, so strings become only text nodes.

export const $ = id => document.getElementById(id)

/** Replaces control characters, which could hide or reorder text, with their escapes. */
const escapeControls = text =>
  text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, c => `\\u{${c.codePointAt(0).toString(16)}}`)

/** Converts nested lists of nodes, strings and numbers to arguments of append. It omits false, null and undefined. */
const toNodes = children =>
  children
    .flat(Infinity)
    .filter(c => c !== false && c != null)
    .map(c => (c instanceof Node ? c : escapeControls(String(c))))

function build(element, attributes, children) {
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value)
  element.append(...toNodes(children))
  return element
}

export const html = (tag, attributes, ...children) => build(document.createElement(tag), attributes, children)
export const svg = (tag, attributes, ...children) =>
  build(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children)

/** Gives parent the children nodes. It keeps the nodes that are unchanged, and so the user's selection in them. */
function patch(parent, nodes) {
  const olds = [...parent.childNodes]
  for (const [i, node] of nodes.entries()) {
    if (!olds[i]) parent.append(node)
    else if (olds[i].isEqualNode(node)) continue
    else if (olds[i].cloneNode().isEqualNode(node.cloneNode())) patch(olds[i], [...node.childNodes])
    else olds[i].replaceWith(node)
  }
  for (const old of olds.slice(nodes.length)) old.remove()
}

/** Shows children in parent. A link keeps the focus, also if it moves. */
export function render(parent, ...children) {
  const focused = parent.contains(document.activeElement) && document.activeElement.href
  patch(parent, [...html('div', {}, children).childNodes])
  if (focused && document.activeElement.href !== focused)
    [...parent.querySelectorAll('a')].find(a => a.href === focused)?.focus({ preventScroll: true })
}

export const span = (className, ...children) => html('span', { class: className }, children)
export const badge = (tone, text) => span(`badge ${tone}`, text)

/** Shows a name that an application or a client has chosen. */
export const name = text => span('name', text)

export const hashOf = (view, params) => `#${view}?${new URLSearchParams(params)}`
export const sessionLink = id => html('a', { class: 'name', href: hashOf('session', { id }) }, id)

export const timestamp = at =>
  html(
    'time',
    { title: new Date(at).toString() },
    new Date(at).toLocaleString(
      'en-GB',
      new Date(at).toDateString() === new Date().toDateString()
        ? { timeStyle: 'medium' }
        : { dateStyle: 'medium', timeStyle: 'medium' },
    ),
  )

/** Shows a share between 0 and 1. */
export function bar(share) {
  const filled = span('')
  filled.style.width = `${Math.ceil(100 * Math.min(share || 0, 1))}%`
  return span('bar', filled)
}

/** Shows a value in a description list, with a note below it. */
export const figure = (label, value, note) =>
  html('div', {}, html('dt', {}, label), html('dd', { class: 'value' }, value), html('dd', { class: 'note' }, note))

/** Shows rows, or the text empty if there are none. A column is [heading, function from a row to its cell, class]. */
export function table(rows, empty, ...columns) {
  if (!rows?.length) return html('p', { class: 'empty' }, empty)
  return html(
    'table',
    {},
    html(
      'thead',
      {},
      html(
        'tr',
        {},
        columns.map(([heading, , kind = '']) => html('th', { class: kind }, heading)),
      ),
    ),
    html(
      'tbody',
      {},
      rows.map(row =>
        html(
          'tr',
          {},
          columns.map(([heading, cell, kind = '']) => html('td', { class: kind, 'data-label': heading }, cell(row))),
        ),
      ),
    ),
  )
}
