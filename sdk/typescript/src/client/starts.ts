/**
 * Tracks the listeners for pushes and signals that have started but are not attached yet. Later requests to the same
 * session wait for these listeners, so that the listeners miss nothing that the requests send (invariant P5).
 */
export class Starts {
  readonly #pending = new Map<string, Promise<void>>()

  /**
   * Adds a starting listener of the session `id`. Call the returned function when the listener is attached, or has
   * ended.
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
   * Returns a promise that resolves when the starting listeners of the session `id` are attached, or undefined if there
   * are none.
   */
  of(id: string): Promise<void> | undefined {
    return this.#pending.get(id)
  }
}
