#!/bin/bash
# y-codemirror.next 0.3.6 with Yjs 13.6.33: a server puts a file with Windows line ends into a shared text. A user types
# "!" at the end of its third line in CodeMirror. Does the shared text have it there?
#
# One expects so, as CodeMirror reads such files and Yjs holds any string.
# Seen: no. The editor shows "three!", while the shared text, and so the next page that loads it, has "thr!ee".
# Nothing reports an error. By its source the binding uses the editor's positions in the shared text. CodeMirror counts a
# line end as one position and Yjs counts \r\n as two, so each such line above the cursor moves an edit by one.
# So replace \r\n with \n before a text reaches Yjs by another way than the editor.
#
# Needs npm on PATH. Fails if the edit is in its place.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-fund --no-audit yjs@13.6.33 y-codemirror.next@0.3.6 @codemirror/state@6.7.6 @codemirror/view@6.44.3 jsdom@26.1.0
npm ls --no-unicode | grep -e '-- '
cat >type.mjs <<'J'
import { JSDOM } from 'jsdom'
const { window } = new JSDOM('', { pretendToBeVisual: true })
Object.assign(globalThis, { window, document: window.document, MutationObserver: window.MutationObserver })
const [Y, { EditorView }, { yCollab }] = await Promise.all(['yjs', '@codemirror/view', 'y-codemirror.next'].map(name => import(name)))

function type(lineEnd) {
  const text = new Y.Doc().getText(), view = new EditorView({ parent: document.body, extensions: yCollab(text, null) })
  text.insert(0, ['one', 'two', 'three'].join(lineEnd))
  view.dispatch({ changes: { from: view.state.doc.line(3).to, insert: '!' } })
  console.log(`the editor shows ${JSON.stringify(view.state.doc.toString())}, the shared text is ${JSON.stringify(text.toString())}`)
  return text.toString().endsWith('three!')
}
const isAsSeen = type('\n') && !type('\r\n')
if (!isAsSeen) console.log('CHANGED')
process.exit(isAsSeen ? 0 : 1)
J
timeout 60 node type.mjs
