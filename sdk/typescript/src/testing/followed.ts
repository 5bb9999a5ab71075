import type { BatonError } from '../client.js'
import type { Driver } from './driver.js'
import type { FollowedRecord } from './records.js'

/**
 * A test tab's subscription to a query, which delivers a new reply when the result changes. After each awaited action
 * of the test, the last of `replies` reflects the session's current state.
 */
export class TestFollowed<Reply = any> {
  /** The query's results so far, oldest first. A test may clear this array to check only later ones. */
  readonly replies: Reply[]
  readonly #driver: Driver
  readonly #record: FollowedRecord

  constructor(driver: Driver, record: FollowedRecord) {
    this.replies = record.replies as Reply[]
    this.#driver = driver
    this.#record = record
  }

  /** The error with which the query last failed or ended. The next successful reply clears it. */
  get error(): BatonError | undefined {
    return this.#record.error
  }

  get ended(): boolean {
    return this.#record.hasEnded
  }

  stop(): Promise<void> {
    return this.#driver.request({ op: 'unfollow', followed: this.#record.number })
  }
}
