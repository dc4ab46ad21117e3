/** The check that a member has a feature. An older member ignores the fields that it does not know. */
import type { Channel } from "./connect.js";
import type { RequestOptions } from "./context.js";
import { localError } from "./errors.js";

/** Fails unless the member has the feature. It asks again only while the feature is missing, so an upgrade is noticed. */
export async function requireFeature(channel: Channel, feature: string, options: RequestOptions): Promise<void> {
  const known = channel.context.features;
  if (known.has(feature)) return;
  const { features } = await channel.request("Cluster/ServerInfo", {}, options);
  for (const name of features ?? []) known.add(name);
  if (!known.has(feature)) {
    throw localError("INVALID", `the member lacks the feature ${feature}: upgrade the log, or use the SDK of its version`);
  }
}
