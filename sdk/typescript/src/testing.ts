// Runs handlers on sessions in memory. The code of an app runs them, and the code of a node commits them: the kit starts
// `baton test-engine`. internal/lab/testengine/DESIGN.md describes how the two work together.
export { type TestCluster, testCluster, type TestOptions, testSession } from './testing/cluster.js'
export type { TestFollowed } from './testing/followed.js'
export type { TestAlarm, TestMessage, TestPush, TestSignal, TestTask } from './testing/records.js'
export type { TestSession } from './testing/session.js'
export type { TestStream } from './testing/stream.js'
export type { TestTab } from './testing/tab.js'
