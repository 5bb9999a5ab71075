/** The listeners of a client that have begun, but that no node serves yet. Later requests to their session wait, so that they are heard (P5). */
export class Starts {
  readonly #pending = new Map<string, Promise<void>>()

  /** Adds a listener of a session. Call the returned function when the listener hears, or has ended. */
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

  /** Returns what a request must wait for, if anything. */
  of(id: string): Promise<void> | undefined {
    return this.#pending.get(id)
  }
}
