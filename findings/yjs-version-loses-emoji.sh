#!/bin/bash
# Yjs 13.6.33: a document with gc: false has the text "Paid 😀", and a snapshot saves that version. Later a program shortens the text
# to six UTF-16 units, as for a limit of length. Does the saved version still have its emoji?
#
# One expects so: the present text may be damaged, but a saved version does not change.
# Seen: no. The version now reads "Paid ��", in this document and in a peer's. Nothing reports an error. When Yjs splits a string
# inside a surrogate pair, it replaces both halves with U+FFFD in place, and a snapshot only refers to that content.
# If the other half is deleted too, peers disagree: one that gets the updates merged never splits the pair, and keeps the emoji.
# So never insert or delete at a position inside a pair, or store important versions as encoded documents.
#
# Needs npm on PATH. Fails if the version is unchanged.
set -e
command -v npm >/dev/null || { echo "skipped: npm is not on PATH"; exit; }
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-fund --no-audit yjs@13.6.33
cat >version.mjs <<'J'
import * as Y from 'yjs'
const doc = new Y.Doc({ gc: false }), peer = new Y.Doc({ gc: false })
const updates = []
doc.on('update', update => updates.push(update))
doc.on('update', update => Y.applyUpdate(peer, update))
doc.getText().insert(0, 'Paid 😀')
const version = Y.snapshot(doc), read = from => Y.createDocFromSnapshot(from, version).getText().toString()
const before = read(doc)
doc.getText().delete(6, 1)
console.log(`the version was "${before}", and is now "${read(doc)}"; the peer has "${read(peer)}"`)
doc.getText().delete(5, 1)
const late = new Y.Doc({ gc: false })
Y.applyUpdate(late, Y.mergeUpdates(updates))
console.log(`after both halves are deleted, the peer has "${read(peer)}", and one with the merged updates "${read(late)}"`)
const isAsSeen = before === 'Paid 😀' && read(late) === before && [doc, peer].every(from => read(from) === 'Paid \ufffd\ufffd')
if (!isAsSeen) console.log('CHANGED')
process.exit(isAsSeen ? 0 : 1)
J
timeout 60 node version.mjs
