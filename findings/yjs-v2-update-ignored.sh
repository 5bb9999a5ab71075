#!/bin/bash
# Yjs 13.6.33 has two formats of updates, and both are a Uint8Array. What does Y.applyUpdate, which reads V1, do with V2?
#
# Guess: a plain text is ignored, as a trial of an import had shown, and a document with a map throws.
# Seen: the map is ignored too. Nothing reports an error, and the document stays empty. Formatted text and XML throw
# "Unexpected case". These V2 updates begin with two zeros, which in V1 mean no structs and no deletions, and Yjs does not
# look at the bytes after an update. So check that the decoder has reached the end, or store the format with the bytes.
#
# Needs npm on PATH. Fails if the behaviour has changed.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-fund --no-audit yjs@13.6.33
cat >formats.mjs <<'J'
import * as Y from 'yjs'
function run(edit) {
  const source = new Y.Doc(), target = new Y.Doc()
  source.clientID = 3_000_000_000
  edit(source)
  const update = Y.encodeStateAsUpdateV2(source)
  try {
    Y.applyUpdate(target, update)
  } catch (error) {
    return error.message
  }
  return target.store.clients.size === 0 ? `ignored, begins with ${update.subarray(0, 2)}` : 'applied'
}
const seen = {
  text: run(doc => doc.getText().insert(0, 'hello')),
  map: run(doc => doc.getMap().set('k', 1)),
  formatted: run(doc => doc.getText().insert(0, 'a', { bold: true })),
  xml: run(doc => doc.getXmlFragment().insert(0, [new Y.XmlElement('p')])),
}
console.log(seen)
const ignored = 'ignored, begins with 0,0', thrown = 'Unexpected case'
const isAsSeen = seen.text === ignored && seen.map === ignored && seen.formatted === thrown && seen.xml === thrown
if (!isAsSeen) console.log('CHANGED')
process.exit(isAsSeen ? 0 : 1)
J
timeout 60 node formats.mjs
