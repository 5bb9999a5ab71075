#!/bin/bash
# Yjs 13.6.33: a document refers to one subdocument twice, by a second Y.Doc with the same guid, as Yjs's own error message advises.
# A move of a subdocument needs such a Y.Doc too. Each of the two gets an edit before they have synced. Does a server get both?
#
# There was no guess beforehand: a trial of a provider met this as a lost edit.
# Seen: no. The server has "one", and the second Y.Doc keeps "TWO" even after it has got the server's state. Nothing reports an
# error. Yjs gives each subdocument the client id of its parent, so both edits have the same ids, and the second counts as a repeat.
# So give each subdocument a new clientID in the parent's event "subdocs". The server then has both edits.
#
# Needs npm on PATH. Fails if the behaviour has changed.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-fund --no-audit yjs@13.6.33
cat >twins.mjs <<'J'
import * as Y from 'yjs'
function run(renewsIDs) {
  const parent = new Y.Doc(), server = new Y.Doc(), first = new Y.Doc(), second = new Y.Doc({ guid: first.guid })
  if (renewsIDs) parent.on('subdocs', ({ added }) => added.forEach(subdoc => { subdoc.clientID = new Y.Doc().clientID }))
  parent.getArray().push([first, second])
  const shareID = first.clientID === second.clientID
  first.getText().insert(0, 'one')
  second.getText().insert(0, 'TWO')
  for (const doc of [first, second]) Y.applyUpdate(server, Y.encodeStateAsUpdate(doc))
  Y.applyUpdate(second, Y.encodeStateAsUpdate(server))
  return { shareID, server: server.getText().toString(), second: second.getText().toString() }
}
const plain = run(false), renewed = run(true)
console.log('as Yjs does it:', plain, '\nwith new ids:  ', renewed)
const isAsSeen = plain.shareID && plain.server === 'one' && plain.second === 'TWO' && renewed.server.length === 6 && renewed.second === renewed.server
if (!isAsSeen) console.log('CHANGED')
process.exit(isAsSeen ? 0 : 1)
J
timeout 60 node twins.mjs
