/**
 * Tracks the listeners for pushes and signals that have started but are not connected yet. Later requests to the same
 * session wait for these listeners, so that the listeners miss no push or signal that the requests cause.
 */
export class Starts {
  readonly #pending = new Map<string, Promise<void>>()

  /**
   * Records that a listener for pushes or signals is connecting to the session `id`, which holds back new requests to
   * that session. Call the returned function when the listener has connected or given up.
   */
  add(id: string): () => void {
    let started!: () => void
    const all: Promise<void> = Promise.all([
      this.of(id),
      new Promise<void>(resolve => {
        started = resolve
      }),
    ]).then(() => {
      if (this.of(id) === all) this.#pending.delete(id)
    })
    this.#pending.set(id, all)
    return started
  }

  /**
   * Returns a promise that resolves when all listeners for pushes or signals that are now connecting to the session
   * `id` have connected or given up. Returns undefined if none is connecting.
   */
  of(id: string): Promise<void> | undefined {
    return this.#pending.get(id)
  }
}
