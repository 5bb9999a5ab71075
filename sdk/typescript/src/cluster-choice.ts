/**
 * Chooses the one cluster that an app serves. A restored cluster accepts the tokens of its original, so an app may reach both, and
 * clients would then write to either. The restored cluster has the higher epoch.
 */
export class ClusterChoice {
  readonly #replaced = new Set<string | undefined>()
  #id: string | undefined
  #epoch = 0n

  /**
   * Notes a node's cluster. A cluster with a lower epoch is accepted while the chosen one is out of reach, because it may be a new
   * one, as after a restart of `baton dev`.
   */
  meet(id: string, epoch: bigint, isConnected: (id: string) => boolean): void {
    if (this.#replaced.has(id)) return
    if (this.#id !== undefined && id !== this.#id) {
      if (epoch > this.#epoch) this.#replaced.add(this.#id)
      else if (isConnected(this.#id)) return void this.#replaced.add(id)
    }
    if (id !== this.#id || epoch > this.#epoch) this.#epoch = epoch
    this.#id = id
  }

  /** Reports whether the app has met a newer cluster than this one. That lasts until the app ends. */
  isReplaced(id: string | undefined): boolean {
    return this.#replaced.has(id)
  }
}
