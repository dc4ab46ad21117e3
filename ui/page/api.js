// Requests to the server that serves this page.

import { url } from "./dom.js";

const TOKEN_KEY = "synod-token";
/** Without a quorum a change waits, and the user should learn of that soon. */
const WRITE_TIMEOUT_MS = 5_000;

/**
 * Takes the token out of the address, so that a copied link does not contain it. Any site can link to a wrong token, so it stays in
 * this tab's storage, and replaces that of the other tabs only once the server accepts it.
 */
export function takeToken() {
  const token = /^#token=([0-9a-f]+)$/.exec(location.hash)?.[1];
  if (!token) return;
  sessionStorage.setItem(TOKEN_KEY, token);
  history.replaceState(null, "", location.pathname + location.search);
}

/** Returns the JSON of a response. An error has the HTTP `status`, and the member's `reason`, `resource` and `outcome` if it gave them. */
async function request(method, path, { signal, body, logId } = {}) {
  const offered = sessionStorage.getItem(TOKEN_KEY);
  const headers = { authorization: `Bearer ${offered ?? localStorage.getItem(TOKEN_KEY)}` };
  if (logId) headers["synod-log"] = logId;
  const response = await fetch(path, { method, headers, signal, body });
  if (offered && offered === sessionStorage.getItem(TOKEN_KEY) && (response.ok || response.status === 401)) {
    if (response.ok) localStorage.setItem(TOKEN_KEY, offered);
    sessionStorage.removeItem(TOKEN_KEY);
  }
  if (response.status === 204) return null;
  if (response.ok) return response.json();
  const problem = await response.json().catch(() => ({}));
  const { detail = response.statusText, reason, resource, outcome } = problem;
  throw Object.assign(new Error(detail), { status: response.status, reason, resource, outcome });
}

export const getCluster = () => request("GET", "/api/cluster");

export const injectFault = (member, fault) => request("POST", `/api/members/${member}/faults/${fault}`);

/** Only a failed append says its outcome. Any other change that a member has received may be chosen after its error. */
function mayTakeEffect({ outcome, status }) {
  if (outcome) return outcome === "UNKNOWN";
  // With 502, this page's server could not connect to the member.
  return !status || (status >= 500 && status !== 502);
}

/**
 * Only a server that allows actions has these routes. A member of another log than `logId` rejects the request. An error has
 * `isUnknown` if the change may have been made, or may still be.
 */
export async function postToMember(member, logId, path, parameters, body) {
  try {
    const target = url(`/api/members/${member}/${path}`, { ...parameters, timeout_ms: WRITE_TIMEOUT_MS });
    return await request("POST", target, { body: JSON.stringify(body), logId });
  } catch (error) {
    throw Object.assign(error, { isUnknown: mayTakeEffect(error) });
  }
}

/** Reads what a member has applied, which also works without a leader. `parameters` is null for a route that takes none. */
export const getFromMember = (member, path, parameters, signal) =>
  request("GET", url(`/api/members/${member}/${path}`, parameters ? { ...parameters, consistency: "sequential" } : {}), { signal });
