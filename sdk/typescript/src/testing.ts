// Runs handlers on sessions in memory, with the code that runs them in an app.
export { type TestCluster, testCluster, testSession } from './testing/cluster.js'
export type { TestMessage, TestOptions, TestPush } from './testing/hosted.js'
export type { TestSession } from './testing/session.js'
export type { TestAlarm, TestTask } from './testing/stored.js'
export type { TestSignal, TestTab } from './testing/tab.js'
