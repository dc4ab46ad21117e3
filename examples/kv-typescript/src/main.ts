// Serves the page beside the member at SYNOD_SOCKET. Without that variable it starts three members here, and a page beside each.
import { Client } from "@synod/client";
import { startCluster } from "@synod/client/testing";
import { type Page, servePage } from "./server.js";

const { SYNOD_SOCKET, HOST = "127.0.0.1", PORT = "8080" } = process.env;
const cluster = SYNOD_SOCKET ? undefined : await startCluster();
const pages: Page[] = [];
for (const [number, socket] of (cluster?.sockets ?? [SYNOD_SOCKET]).entries()) {
  const page = await servePage(new Client({ socket }), Number(PORT) + number, HOST);
  pages.push(page);
  console.log(`http://${HOST}:${page.port}`);
}
if (cluster) console.log(`Kill a member: synod dev kill 0 --dir ${cluster.directory}`);

const close = () => Promise.all(pages.map((page) => page.close()));
for (const signal of ["SIGINT", "SIGTERM"] as const) process.once(signal, close);
try {
  // If a replica fails, for example after a restore of the log, the program exits with its error. A restart rebuilds the state.
  await Promise.all(pages.map((page) => page.done));
} finally {
  await close();
  await cluster?.stop();
}
