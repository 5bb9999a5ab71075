// A project with the settings of `tsc --init` writes declarations, so the compiler must be able to name all that the SDK infers.
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const sdk = fileURLToPath(new URL('..', import.meta.url))

test('exported session types, and handlers in other files, compile under the default settings', t => {
  const dir = mkdtempSync(join(tmpdir(), 'baton-types-'))
  t.after(() => rmSync(dir, { recursive: true }))
  cpSync(join(sdk, 'test/declarations'), dir, { recursive: true })
  writeFileSync(join(dir, 'package.json'), '{"type":"module"}')
  for (const name of ['package.json', 'dist'])
    cpSync(join(sdk, name), join(dir, 'node_modules/baton-sdk', name), { recursive: true })
  for (const name of readdirSync(join(sdk, 'node_modules')))
    symlinkSync(join(sdk, 'node_modules', name), join(dir, 'node_modules', name))
  for (const args of [['--init'], []]) {
    const tsc = spawnSync(process.execPath, ['node_modules/typescript/bin/tsc', ...args], {
      cwd: dir,
      encoding: 'utf8',
    })
    assert.equal(tsc.status, 0, tsc.stdout)
  }
})
