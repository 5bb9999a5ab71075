import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import type { Socket } from 'node:net'
import { createInterface } from 'node:readline'
import { protocolVersion, type Report } from './protocol.js'

const advice =
  'Put the program `baton` into your PATH, or set BATON_BIN to its path. ' +
  'It must be of the release that this SDK is from: `make build` in a clone of Baton writes bin/baton.'

interface Waiter {
  cluster: number
  resolve(report: Report): void
  reject(error: Error): void
}

let shared: Engine | undefined

/**
 * The child process `baton test-engine`. It keeps Node.js running only while a response is pending, and exits when its
 * stdin closes.
 */
export class Engine {
  readonly #program = process.env.BATON_BIN || 'baton'
  readonly #child: ChildProcessWithoutNullStreams
  /** The pending requests to the engine process, oldest first. The engine answers the requests of each cluster in order. */
  readonly #waiters: Waiter[] = []
  #hasGreeted = false
  #stderr = ''
  #end: Error | undefined

  /** Returns the engine that all tests of this process share. Starts one if none is running. */
  static shared(): Engine {
    if (!shared || shared.#end) shared = new Engine()
    return shared
  }

  private constructor() {
    const child = (this.#child = spawn(this.#program, ['test-engine']))
    child.on('error', error => this.#fail(`cannot start "${this.#program}" (${error.message}). ${advice}`))
    child.on('close', (code, signal) => this.#handleExit(code ?? signal))
    child.stdin.on('error', () => {}) // the listeners above report that the process has ended
    child.stderr.on('data', chunk => (this.#stderr += chunk))
    createInterface({ input: child.stdout }).on('line', line => this.#receive(line))
  }

  /**
   * Sends a request (`order`, as JSON text) to the engine, and resolves to the response. Rejects if the engine cannot
   * start or has exited.
   */
  exchange(cluster: number, order: string): Promise<Report> {
    if (this.#end) return Promise.reject(this.#end)
    return new Promise((resolve, reject) => {
      this.#waiters.push({ cluster, resolve, reject })
      this.#updateRef()
      this.#child.stdin.write(order + '\n')
    })
  }

  /** Tells the engine to free a cluster, after handling the requests already sent for that cluster. */
  stop(cluster: number): void {
    this.#child.stdin.write(`{"cluster":${cluster},"stop":true}\n`)
  }

  #receive(line: string): void {
    if (this.#end) return
    if (!this.#hasGreeted) return this.#checkGreeting(line)
    const report: Report = JSON.parse(line)
    const index = this.#waiters.findIndex(waiter => waiter.cluster === report.cluster)
    this.#waiters.splice(index, 1)[0]!.resolve(report)
    this.#updateRef()
  }

  #checkGreeting(line: string): void {
    let protocol: unknown
    try {
      protocol = JSON.parse(line).protocol
    } catch {
      /* The line is not JSON, so the program is not a test engine. */
    }
    this.#hasGreeted = protocol === protocolVersion
    if (this.#hasGreeted) return
    this.#fail(
      `cannot use "${this.#program}", whose test engine has the protocol ${protocol}, not ${protocolVersion}. ${advice}`,
    )
    this.#child.kill()
  }

  #handleExit(status: number | string | null): void {
    if (this.#hasGreeted) this.#fail(`has lost its engine, which has ended with ${status}:\n${this.#stderr}`)
    else this.#fail(`cannot use "${this.#program}", which has no test engine. ${advice}\n${this.#stderr}`)
  }

  #fail(why: string): void {
    this.#end ??= new Error(`the test kit ${why}`)
    for (const waiter of this.#waiters.splice(0)) waiter.reject(this.#end)
    this.#updateRef()
  }

  #updateRef(): void {
    const child = this.#child
    for (const handle of [child, child.stdin as Socket, child.stdout as Socket, child.stderr as Socket]) {
      if (this.#waiters.length > 0) handle.ref()
      else handle.unref()
    }
  }
}
