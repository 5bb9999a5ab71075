// The rules for the imports between the SDK's modules. Imports of types count like any other.
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { test } from 'node:test'
import ts from 'typescript'

const src = new URL('../src/', import.meta.url)

/** Returns the SDK's modules that a module imports or exports from. All paths are relative to src. */
function findImports(file, source = readFileSync(new URL(file, src), 'utf8')) {
  return ts
    .preProcessFile(source)
    .importedFiles.map(({ fileName }) => fileName.replace('baton-sdk/types', './' + relative(dirname(file), '.')))
    .filter(name => name.startsWith('.'))
    .map(name => join(dirname(file), name).replace(/\.js$/, '.ts'))
}

const files = readdirSync(src, { recursive: true }).filter(file => file.endsWith('.ts'))
const imports = new Map(files.map(file => [file, findImports(file)]))

/** Returns a shortest chain of imports from a module back to itself, or undefined. */
function findCycle(start) {
  const chains = new Map([[start, start]])
  for (const [file, chain] of chains) {
    for (const next of imports.get(file)) {
      if (next === start) return `${chain} → ${next}`
      if (!chains.has(next)) chains.set(next, `${chain} → ${next}`)
    }
  }
}

test('no cycle of imports leads through serve, run or define', () => {
  assert.deepEqual(
    ['serve.ts', 'run.ts', 'define.ts'].flatMap(file => findCycle(file) ?? []),
    [],
  )
})

const { exports } = JSON.parse(readFileSync(new URL('../package.json', src), 'utf8'))
const publicModules = Object.values(exports).flatMap(
  entry => entry.default?.replace(/^\.\/dist\/(.*)\.js$/, '$1.ts') ?? [],
)
const adapterOf = file => /^(ai|yjs)[./]/.exec(file)?.[1]

function findPrivateImports(file, source) {
  return findImports(file, source).filter(
    other => adapterOf(other) !== adapterOf(file) && !publicModules.includes(other),
  )
}

test('an adapter imports only its own modules, and those that the package exports', () => {
  for (const file of files.filter(adapterOf)) assert.deepEqual(findPrivateImports(file), [], file)
})

test('each form of a private import is found', () => {
  for (const source of [
    "import { Memory } from '../memory.js'",
    "import type { Memory } from '../memory.js'",
    "import type { Memory } from 'baton-sdk/types/memory.js'",
    "export * from '../memory.js'",
    "type Memory = import('../memory.js').Memory",
    "await import('../memory.js')",
  ])
    assert.deepEqual(findPrivateImports('yjs/replica.ts', source), ['memory.ts'], source)
})
