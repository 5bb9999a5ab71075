// The test kit, which runs handlers on sessions in memory. It runs them with the same code as a real app, and commits
// their results with a real node's code, in the child process `baton test-engine`. batontest/testengine/DESIGN.md
// describes how the two work together.
export { type TestCluster, testCluster, type TestOptions, testSession } from './testing/cluster.js'
export type { TestFollowed } from './testing/followed.js'
export type { TestAlarm, TestMessage, TestPush, TestSignal, TestTask } from './testing/records.js'
export type { TestSession } from './testing/session.js'
export type { TestStream } from './testing/stream.js'
export type { TestTab } from './testing/tab.js'
