/** What a client connects to: a socket, or the client port of a log (docs: reference/remote-access.md, "Direct clients"). */
import { readFileSync } from "node:fs";
import { isIP } from "node:net";
import { resolve } from "node:path";
import { checkServerIdentity } from "node:tls";
import type { ClientOptions, Interceptor } from "@grpc/grpc-js";
import { status as Code, credentials, Client as Grpc, InterceptingCall, Metadata } from "@grpc/grpc-js";
import { messageOf } from "./errors.js";
import * as validate from "./validate.js";
import { now } from "./wait.js";

/** The kernel's limit on the path of a socket, in bytes. */
const MAX_PATH_BYTES = 107;
/** Milliseconds for which the content of a file is used before the file is read again. */
const CACHE_TIME = 1_000;
const URL_PATTERN = /^(https?):\/\/([\w.-]+|\[[0-9a-fA-F:.]+\]):([0-9]{1,5})\/?$/;

const GRPC_OPTIONS = {
  // Channels do not share a connection, so that the streams of one cannot delay another.
  "grpc.use_local_subchannel_pool": 1,
  "grpc.enable_http_proxy": 0,
  "grpc.enable_retries": 0,
  "grpc.service_config_disable_resolution": 1,
  "grpc.initial_reconnect_backoff_ms": 20,
  "grpc.max_reconnect_backoff_ms": 500,
  "grpc.keepalive_time_ms": 10_000,
  "grpc.keepalive_timeout_ms": 5_000,
  "grpc.max_receive_message_length": 8 << 20,
  "grpc-node.flow_control_window": 1 << 20,
};
const ENDPOINT_GRPC_OPTIONS = {
  ...GRPC_OPTIONS,
  // A random order of the addresses spreads the clients over the members.
  "grpc.service_config": '{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}], "methodConfig": []}',
  // The addresses change when pods are replaced; by default gRPC keeps them for 30 s.
  "grpc.dns_min_time_between_resolutions_ms": 500,
};

/** The client port of a log, and the credentials for it. */
export interface Endpoint {
  /** `https://HOST:PORT`, or `http://HOST:PORT` for `synod dev`. The name may resolve to several members. */
  url: string;
  /** A file with the bearer token. It is read again as the token rotates. */
  tokenFile?: string | undefined;
  /** A file with the log's CAs as PEM, which https requires. It is read again as the CAs rotate. */
  caFile?: string | undefined;
}

/** A validated socket or endpoint. */
export interface Target {
  /** The current CAs as PEM; undefined without TLS. */
  cas(): string | undefined;
  /** A new gRPC client, which trusts these CAs. */
  open(cas: string | undefined): Grpc;
}

/** The content of a file that may be replaced at any time. */
class RotatingFile {
  readonly #read: () => string;
  #content: string;
  #readAt = now();

  constructor(kind: string, path: string, pattern: RegExp, mismatch: string) {
    const absolute = resolve(path);
    this.#read = () => {
      // Editors on Windows write byte order marks.
      const content = readFileSync(absolute, "utf8").replaceAll("\ufeff", "").trim();
      if (content.includes("\0")) throw new Error("it is binary or UTF-16: save it as text in UTF-8");
      if (!pattern.test(content)) throw new Error(mismatch);
      return content;
    };
    try {
      this.#content = this.#read();
    } catch (error) {
      throw new RangeError(`cannot use the ${kind} file ${path}: ${messageOf(error)}`);
    }
  }

  /** The content as of `maxAge` milliseconds ago or later. */
  get(maxAge = CACHE_TIME): string {
    if (now() - this.#readAt < maxAge) return this.#content;
    this.#readAt = now();
    try {
      this.#content = this.#read();
    } catch {
      // The file may be missing or incomplete during a rotation; the previous content stays in use.
    }
    return this.#content;
  }
}

/** Adds the token to each request, and makes a denial retryable if the file has another token by then. */
function authorize(token: RotatingFile): Interceptor {
  return (options, nextCall) =>
    new InterceptingCall(nextCall(options), {
      start(headers, _listener, next) {
        const sent = token.get();
        headers.set("authorization", `Bearer ${sent}`);
        next(headers, {
          onReceiveStatus(status, next) {
            const isDenial = status.code === Code.UNAUTHENTICATED || status.code === Code.PERMISSION_DENIED;
            if (!isDenial || token.get(0) === sent) return next(status);
            next({ code: Code.UNAVAILABLE, details: "the token was replaced during the request", metadata: new Metadata() });
          },
        });
      },
    });
}

/** Validates the path or `unix://` address of a socket. */
export function socketTarget(value: unknown, name: string): Target {
  const given = validate.string(value, name).replace(/^unix:(\/\/)?/, "");
  if (given === "" || given.includes("\0") || /^https?:\/\//.test(given)) {
    throw new RangeError(`${name} must be the path of a member's socket`);
  }
  const path = resolve(given);
  const bytes = Buffer.byteLength(path);
  if (bytes > MAX_PATH_BYTES) {
    throw new RangeError(`${name} must have at most ${MAX_PATH_BYTES} bytes, but ${path} has ${bytes}`);
  }
  return { cas: () => undefined, open: () => new Grpc(`unix:${path}`, credentials.createInsecure(), GRPC_OPTIONS) };
}

/** Validates an `Endpoint` and its files. */
export function endpointTarget(value: unknown, name: string): Target {
  if (!validate.isRecord(value)) throw validate.wrongType(name, "{ url, tokenFile, caFile }", value);
  const fields = { url: validate.string, tokenFile: validate.string, caFile: validate.string };
  const { url = "", tokenFile, caFile } = validate.fields(value, name, fields);
  const [, scheme, authority = "", port] = URL_PATTERN.exec(url) ?? [];
  if (!(Number(port) > 0 && Number(port) < 1 << 16)) {
    // The text is not quoted: a URL may contain a password.
    throw new RangeError(`${name} must be https://HOST:PORT, or http://HOST:PORT for \`synod dev\``);
  }
  const host = authority.replace(/[[\]]/g, "");
  const isLoopback = host === "localhost" || host === "::1" || (isIP(host) === 4 && host.startsWith("127."));
  const options: ClientOptions = { ...ENDPOINT_GRPC_OPTIONS };
  let cas: RotatingFile | undefined;
  if (scheme === "https") {
    if (caFile === undefined) throw new TypeError("an https endpoint needs the log's CA: set SYNOD_CA_FILE or caFile");
    cas = new RotatingFile("CA", caFile, /-----END CERTIFICATE-----/, "it contains no PEM certificate");
    // Node rejects an IP address as the server name of a handshake. The certificate is still checked against `host`.
    if (isIP(host)) options["grpc.ssl_target_name_override"] = "synod.invalid";
  } else if (tokenFile !== undefined && !isLoopback) {
    throw new RangeError("a token is sent without TLS only to loopback: use https://");
  }
  if (tokenFile !== undefined) {
    const token = new RotatingFile("token", tokenFile, /^[!-~]+$/, "it must contain one token and nothing else");
    options.interceptors = [authorize(token)];
  }
  const secure = (pem: string) =>
    credentials.createSsl(Buffer.from(pem), null, null, { checkServerIdentity: (_, peer) => checkServerIdentity(host, peer) });
  return {
    cas: () => cas?.get(),
    open: (pem) => new Grpc(`dns:${authority}:${port}`, pem ? secure(pem) : credentials.createInsecure(), options),
  };
}

/** The endpoint in the environment, or else its socket. */
export function targetFromEnvironment(): Target {
  const variable = (name: string): string | undefined => process.env[name] || undefined;
  const url = variable("SYNOD_ENDPOINT");
  if (url && !url.startsWith("unix:")) {
    return endpointTarget({ url, tokenFile: variable("SYNOD_TOKEN_FILE"), caFile: variable("SYNOD_CA_FILE") }, "SYNOD_ENDPOINT");
  }
  const socket = variable("SYNOD_SOCKET") ?? url;
  if (socket) return socketTarget(socket, "SYNOD_SOCKET");
  throw new TypeError("SYNOD_SOCKET is not set: in a pod the operator sets it; elsewhere set it or SYNOD_ENDPOINT");
}
