/**
 * Chooses the one cluster that an app serves. A restored cluster accepts the tokens of its original, so an app may reach both, and
 * clients would then write to either. The restored cluster has the higher epoch.
 */
export class ClusterChoice {
  readonly #replaced = new Set<string | undefined>()
  #id: string | undefined
  #epoch = 0n

  /**
   * Records the cluster that a node belongs to, and updates the choice. A cluster with a higher epoch always wins.
   * Another cluster is chosen only while the current one is unreachable, because it may be a new cluster, as after a
   * restart of `baton dev`.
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

  /**
   * Reports whether the app has rejected the cluster `id` in favour of a newer one. The rejection lasts until the app
   * exits.
   */
  isReplaced(id: string | undefined): boolean {
    return this.#replaced.has(id)
  }
}
