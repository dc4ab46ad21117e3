// Requests to the server that serves this page.

import { url } from "./dom.js";

const TOKEN_KEY = "synod-token";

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

/** Returns the JSON of a response. An error has the HTTP `status`, and the member's `reason` if it gave one. */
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
  throw Object.assign(new Error(problem.detail ?? response.statusText), { status: response.status, reason: problem.reason });
}

export const getCluster = () => request("GET", "/api/cluster");

export const injectFault = (member, fault) => request("POST", `/api/members/${member}/faults/${fault}`);

/** Only a server that allows actions has these routes. A member of another log than `logId` rejects the request. */
export const postToMember = (member, logId, path, parameters, body) =>
  request("POST", url(`/api/members/${member}/v1/${path}`, parameters), { body: JSON.stringify(body), logId });

/** Reads what a member has applied, which also works without a leader. */
export const getFromMember = (member, path, parameters, signal) =>
  request("GET", url(`/api/members/${member}/v1/${path}`, { ...parameters, consistency: "sequential" }), { signal });
