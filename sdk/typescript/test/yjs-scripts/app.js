// The application that the scripts run against.
import assert from 'node:assert/strict'
import { AppError } from 'baton-sdk'
import { defineYDoc, editYDoc, readYDoc } from 'baton-sdk/yjs'
import * as Y from 'yjs'
import { applyEdit, contentOf, handlersClientID, maxBytes } from './script.js'

function applyAll(doc, edits) {
  doc.clientID = handlersClientID
  return edits.map(edit => applyEdit(doc, { ...edit, isInPlace: true }))
}

/** Changes all values in place, which is no edit. */
function spoil(doc) {
  for (const { list, bytes } of doc.getMap('fields').values()) {
    list.push('spoiled')
    bytes.fill(0)
  }
}

const assertUnspoiled = tx => assert.doesNotMatch(JSON.stringify(tx.peekMemory().doc.getMap('fields')), /spoiled/)
const nest = depth => (depth ? [nest(depth - 1)] : [])
const failAfter = last => (tx, lost) =>
  editYDoc(tx, doc => {
    applyAll(doc, lost)
    last(doc, tx)
  })

const failingEdits = {
  throws: failAfter(() => JSON.parse('not JSON')),
  isAsync: (tx, lost) => editYDoc(tx, async doc => applyAll(doc, lost)),
  isDirect: async (tx, lost) => applyAll(tx.memory.doc, lost),
  isTooDeep: failAfter(doc => doc.getMap('fields').set('deep', nest(250))),
  isTooLarge: failAfter(doc => doc.getText('ballast').insert(0, 'l'.repeat(maxBytes))),
  isInSubdoc: failAfter(doc => doc.getMap('subdocs').set('lost', new Y.Doc()).getText().insert(0, 'lost')),
  isNested: failAfter((_, tx) => void editYDoc(tx, () => {})),
}

async function handle(tx, { failure, lost, edits }) {
  const hasFailed = await failingEdits[failure]?.(tx, lost).then(
    () => false,
    () => true,
  )
  assertUnspoiled(tx)
  await assert.rejects(
    editYDoc(tx, doc => JSON.parse(spoil(doc))),
    SyntaxError,
  )
  assertUnspoiled(tx)
  const results = []
  await Promise.all(edits.map(edit => editYDoc(tx, doc => results.push(...applyAll(doc, [edit])))))
  for (const value of results) value?.list?.push('spoiled')
  spoil(tx.peekMemory().doc)
  if (failure === 'throwsLater') throw new AppError('regretted')
  return hasFailed ?? false
}

/** After a rollback, the app lacks the options that the documents have seen. */
export function defineApp({ keepsDeleted, isRollback }) {
  return defineYDoc({
    maxBytes,
    ...(!isRollback && { minSchemaVersion: 1, gc: !keepsDeleted }),
    state: { index: '' },
    onChange(tx) {
      tx.state.index = tx.peekMemory().doc.getText('text').toString()
    },
    calls: { handle, compact: tx => tx.setAlarm('yjs.compact', { afterMs: 0 }) },
    queries: { content: async view => ({ ...contentOf(await readYDoc(view)), fields: undefined }) },
  })
}
