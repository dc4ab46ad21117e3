// Submits a job and waits for its result: `node dist/submit.js NAME < file > file.gz`.
import { buffer } from "node:stream/consumers";
import { Client } from "@synod/client";

const name = process.argv[2];
if (!name) throw new Error("usage: submit.js NAME < input > output");
const log = new Client();
const job = log.stream(`job:${name}`);
// With the name as its idempotency key, a second submission is the same job.
const { lastIndex } = await job.append(await buffer(process.stdin), { type: "submitted", key: name });
// Other queues may append their own results to the stream.
const query = { tags: [job.tag], types: ["compressed", "compression-failed"] };
for await (const result of await log.subscribe(lastIndex + 1, { query })) {
  if (result.type !== "compressed") throw new Error("the job is dead, or was deleted");
  process.stdout.write(result.payload);
  break;
}
await log.close();
