// Holds the column for TypeScript in sdk/HANDLERS.md to the SDK's declarations.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { API, ModuleKind } from 'typescript/sync'

const pathOf = name => fileURLToPath(new URL(name, import.meta.url))

// The types whose properties a cell may name, with the prefix of these names. The page must have all properties of the first two.
const prefixes = {
  Definition: '',
  TxMembers: 'tx.',
  Lifetime: '',
  Live: 'live.',
  TaskMembers: 'task.',
  CallOptions: 'call.',
  QueryOptions: 'query.',
  SendOptions: 'send.',
  AlarmOptions: 'setAlarm.',
}

function readAPI() {
  const files = ['../dist/define.d.ts', '../dist/context.d.ts'].map(pathOf)
  using compiler = new API()
  const program = compiler.createProgram(files, { module: ModuleKind.NodeNext, lib: ['lib.es5.d.ts'], types: [] })
  const { checker } = program.getProject()
  const exported = files.flatMap(file =>
    checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file))),
  )
  return Object.entries(prefixes).map(([type, prefix]) =>
    checker
      .getPropertiesOfType(checker.getDeclaredTypeOfSymbol(exported.find(({ name }) => name === type)))
      .map(({ name }) => prefix + name),
  )
}

function readColumn(title) {
  const rows = readFileSync(pathOf('../../HANDLERS.md'), 'utf8')
    .split('\n')
    .filter(line => line.startsWith('| '))
    .map(line => line.split('|'))
  const column = rows[0].indexOf(` ${title} `)
  return rows.flatMap(row => [...row[column].matchAll(/`(.+?)`/g)].map(match => match[1]))
}

test('the table of what handlers can do has the API, and nothing else', () => {
  const api = readAPI(),
    named = readColumn('TypeScript')
  assert.deepEqual(
    named.filter(name => !api.flat().includes(name)),
    [],
    'these do not exist',
  )
  assert.deepEqual(
    api
      .slice(0, 2)
      .flat()
      .filter(name => !named.includes(name)),
    [],
    'add these to test/application/features_test.go',
  )
})
