/** Where an app writes its log. `console` is a Logger. */
export interface Logger {
  info(message: string): void
  error(message: string, thrown?: unknown): void
}
