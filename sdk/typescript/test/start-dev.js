// Starts `baton dev` for a test. BATON_BIN replaces bin/baton.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'

export const bin = process.env.BATON_BIN ?? fileURLToPath(new URL('../../../bin/baton', import.meta.url))

/**
 * Runs `baton dev --json` with further arguments, and resolves when its nodes serve. `onLog` gets each line of its log.
 * The result has `cluster`, which the command has printed, the lines of `log`, and `stop`, which the caller must call.
 */
export async function startDev(args, { cwd, env, onLog } = {}) {
  const child = spawn(bin, ['dev', '--json', ...args], {
    cwd,
    env: { ...process.env, ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  const exited = once(child, 'exit')
  const log = []
  createInterface(child.stderr).on('line', line => {
    log.push(line)
    onLog?.(line)
  })
  const [line] = await Promise.race([once(createInterface(child.stdout), 'line'), once(child, 'close').then(() => [])])
  if (!line) throw new Error(`baton dev has exited:\n${log.join('\n')}`)
  async function stop() {
    child.kill()
    await exited
  }
  return { cluster: JSON.parse(line), log, stop }
}
