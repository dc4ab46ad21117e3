// A worker: compresses each submitted payload. The result and the job's acknowledgement are one append.
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import { Client, type Job } from "@synod/client";

const [log, stop] = [new Client(), new AbortController()];
process.once("SIGTERM", () => stop.abort());

async function compress(job: Job): Promise<void> {
  const tag = job.entry.tagOf("job");
  await log.append(await promisify(gzip)(job.entry.payload), { type: "compressed", tags: tag ? [tag] : [], ack: job });
}

await log.queue("compress").create({ types: ["submitted"] }, { lease: 5_000, deadLetterType: "compression-failed" });
await log.queue("compress").work(compress, { concurrency: 8, signal: stop.signal });
await log.close();
