// The web page of one replica: its values as they change, and a form that changes them.
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { type Client, SynodError } from "@synod/client";
import { openStore } from "./store.js";

type Store = Awaited<ReturnType<typeof openStore>>;
type Reply = [code: number, body: object];

export interface Page {
  port: number;
  /** Resolves when the page is closed, and rejects when its replica fails. */
  done: Promise<void>;
  /** Ends the page, the replica and its connection to the log. */
  close(): Promise<void>;
}

/** The longest value that the page accepts, in characters. */
const LONGEST = 64 << 10;
/** Changes within this many milliseconds reach the browsers together. */
const DEBOUNCE = 20;

/**
 * The connected browsers. Each event has the whole state and no id, so a browser that reconnects has no position to resume at,
 * which a restore of the log would make invalid.
 */
class Browsers {
  readonly #responses = new Set<ServerResponse>();
  #timer: NodeJS.Timeout | undefined;

  constructor(readonly state: () => Promise<object>) {}

  add(response: ServerResponse): void {
    response.writeHead(200, { "Content-Type": "text/event-stream", "Cache-Control": "no-store" });
    response.on("close", () => this.#responses.delete(response));
    this.#responses.add(response);
    this.update();
  }

  update(): void {
    if (this.#responses.size > 0) this.#timer ??= setTimeout(() => this.#broadcast(), DEBOUNCE);
  }

  async #broadcast(): Promise<void> {
    this.#timer = undefined;
    // A store that has stopped has no state to show; `Page.done` reports why.
    const state = await this.state().catch(() => undefined);
    for (const response of this.#responses) state ? response.write(`data: ${JSON.stringify(state)}\n\n`) : response.destroy();
  }
}

async function valueIn(request: IncomingMessage): Promise<string> {
  let value = "";
  for await (const part of request.setEncoding("utf8")) {
    value += part;
    if (value.length > LONGEST) throw new RangeError(`a value has at most ${LONGEST} characters`);
  }
  return value;
}

async function handle(store: Store, request: IncomingMessage, key: string): Promise<Reply> {
  try {
    if (request.method === "GET") return [200, { value: await store.get(key) }];
    if (request.method === "PUT") return [200, { before: await store.set(key, await valueIn(request)) }];
    if (request.method === "DELETE") return [200, { before: await store.delete(key) }];
    return [405, { message: "GET, PUT or DELETE" }];
  } catch (error) {
    // Also if it is unknown whether the change was made: making it again sets the same value.
    if (error instanceof SynodError) return [503, { reason: error.reason, message: error.message }];
    if (error instanceof RangeError) return [413, { message: error.message }];
    throw error;
  }
}

/** Serves the page of the replica beside the log's member. */
export async function servePage(log: Client, port: number, host: string): Promise<Page> {
  const html = await readFile(new URL("../page.html", import.meta.url));
  const { name } = await log.status();
  let role = "follows";
  const browsers = new Browsers(async () => ({ name, role, values: await store.all() }));
  const store = await openStore(log, () => browsers.update());

  const server = createServer(async (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? "/", "http://page");
    if (pathname === "/") {
      response.writeHead(200, { "Content-Type": "text/html; charset=utf-8" }).end(html);
    } else if (pathname === "/live") {
      browsers.add(response);
    } else if (pathname === "/values") {
      const [code, body] = await handle(store, request, searchParams.get("key") ?? "");
      response.writeHead(code, { "Content-Type": "application/json" }).end(JSON.stringify(body));
    } else {
      response.writeHead(404).end();
    }
  });
  server.listen(port, host);
  await once(server, "listening");

  const watch = async (): Promise<void> => {
    for await (const { leads, leader } of log.watchRole()) {
      role = leads ? "leads" : leader ? "follows" : "away";
      browsers.update();
    }
  };
  // It ends when the log is closed, or replaced by a restore.
  watch().catch(() => {
    role = "away";
  });
  return {
    port: (server.address() as AddressInfo).port,
    done: store.done,
    async close() {
      server.close();
      server.closeAllConnections();
      await store.close();
      await log.close();
    },
  };
}
