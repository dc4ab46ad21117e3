/** The check that a member has a feature. An older member ignores the fields that it does not know. */
import type { Channel } from "./connect.js";
import type { RequestOptions } from "./context.js";
import { localError, type SynodError } from "./errors.js";

/** Fails unless the member has the feature. It asks again only while the feature is missing, so an upgrade is noticed. */
export async function requireFeature(channel: Channel, feature: string, options: RequestOptions): Promise<void> {
  const known = channel.context.features;
  if (known.has(feature)) return;
  const { features } = await channel.request("Cluster/ServerInfo", {}, options);
  for (const name of features ?? []) known.add(name);
  if (!known.has(feature)) throw missingFeature(feature);
}

export function missingFeature(feature: string): SynodError {
  return localError("INVALID", `the member lacks the feature ${feature}: upgrade the log, or use the SDK of its version`);
}

/** The feature of group limits, snooze, outcomes, seeks and claims on several queues. */
export const JOB_POLICIES = "job-policies";
