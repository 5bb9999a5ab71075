/**
 * Chooses the one cluster that an app serves. A cluster that was restored from a backup accepts the same tokens as the
 * original, so an app may reach both. Serving both would split the clients' writes between them. The app prefers the
 * restored cluster, which it recognizes by its higher epoch number.
 */
export class ClusterChoice {
  readonly #replaced = new Set<string | undefined>()
  #id: string | undefined
  #epoch = 0n

  /**
   * Records that the app has reached a node of the cluster `id`, and decides which cluster to serve. A cluster with a
   * higher `epoch`, as after a restore, always replaces the current one. Any other cluster does so only if
   * `isConnected` is false for the current one, as after `baton dev` has restarted with a new cluster.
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
