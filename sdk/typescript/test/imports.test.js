// The rules for the imports between the SDK's modules. Imports of types count like any other.
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import ts from 'typescript'

const src = new URL('../src/', import.meta.url)

/** Returns the SDK's modules that a module imports or exports from. All paths are relative to src. */
function findImports(file, source = readFileSync(new URL(file, src), 'utf8')) {
  return ts
    .preProcessFile(source)
    .importedFiles.map(({ fileName }) => fileName)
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
