// The intended differences between a chat with and without Baton. docs/guides/ai-sdk.md has the main ones.
//
// These are taken out of the messages before they are compared:
//   1. Ids of messages and approvals are random.
//   2. An answer exists from its request on. So a function that throws leaves an empty answer.
//
// The side without Baton is corrected for these:
//   3. `sendMessage()` continues the last answer, and not an earlier one that has failed after an approval (ai 7.1.5).
//   4. What a tool writes comes after the calls of its step. With ai 7.1.27 alone, it can overtake them.
//
// The scripts avoid these, and ai.test.js and e2e-ai.js test them:
//   5. A stop, an error or a new message gives each open tool call an error as its result.
//   6. Two calls with one id in one step are two parts. A page's result goes only to the open call with its id.
//   7. A message during an answer is queued.
//   8. `setMessages` cannot change answers, and alone removes only one message. The scripts call `removeMessages` and `clear` instead.
//   9. The URL of a file that a browser could run has the type application/octet-stream.
//  10. A page sends each approval and result at once, without `sendAutomaticallyWhen`.
//  11. An answer that the `timeout` of `streamText` has ended has an error.
//  12. A retry of a failed answer keeps its finished steps, and takes back the unfinished one.
import { createHash } from 'node:crypto'

const shorten = text =>
  text.length > 200 ? `${text.length} characters, ${createHash('md5').update(text).digest('hex')}` : text

export function comparable(messages) {
  return messages
    .filter(message => message.parts.length > 0)
    .map(({ role, metadata, parts }) => ({
      role,
      metadata,
      parts: parts.map(({ approval, ...part }) =>
        shorten(
          JSON.stringify(
            Object.entries({ ...part, approved: approval?.approved })
              .filter(([, value]) => value !== undefined)
              .sort(),
          ),
        ),
      ),
    }))
}
