/** gRPC connections. Every request but Status carries the client's log id. */
import type { ClientDuplexStream, ClientReadableStream, ClientWritableStream, Client as Grpc, ServiceError } from "@grpc/grpc-js";
import { connectivityState, Metadata } from "@grpc/grpc-js";
import type { Context, LogCheck, RequestOptions } from "./context.js";
import type { Target } from "./endpoint.js";
import { deadlineError, fromStatus, type SynodError, transportError } from "./errors.js";
import { ATTEMPT_TIMEOUT, retry } from "./retry.js";
import { Notifier, now, onAbort, type Signals, throwIfAborted } from "./wait.js";
import { type Method, method, type Request, type Response } from "./wire/codec.js";

const LOG_ID_HEADER = "synod-log";
/** Messages of a stream that are buffered for its reader; flow control then stops the member. */
const BUFFERED_MESSAGES = 4;
/** A member sends a heartbeat on a stream every 10 s, so a stream that is silent for this long is broken. */
const SILENCE_TIMEOUT = 30_000;

/**
 * A change of a connection to the member. A client has up to three, each opened by the first request that needs it: for
 * appends, for checkpoints, and for all other requests.
 */
export type ConnectionEvent = "connected" | "lost" | "unreachable";

/** The log id in the headers of a response; undefined if the member belongs to no cluster. */
export function logIdOf(headers: Metadata | undefined): string | undefined {
  return headers?.get(LOG_ID_HEADER)[0]?.toString();
}

/** The error of a request that failed with this status. A response without a message has its headers there. */
export function toError(status: ServiceError, check: LogCheck): SynodError {
  return check(logIdOf(status.metadata)) ?? fromStatus(status);
}

/** A response, and the log that it came from. */
interface Reply<M extends Method> {
  response: Response<M>;
  logId: string | undefined;
}

/** One connection, which is opened by the first request, and again after it breaks. */
export class Channel {
  readonly context: Context;
  readonly #target: Target;
  readonly #emit: (event: ConnectionEvent) => void;
  #cas: string | undefined;
  #current: Grpc;

  constructor(target: Target, context: Context, emit: (event: ConnectionEvent) => void) {
    this.context = context;
    this.#target = target;
    this.#emit = emit;
    this.#cas = target.cas();
    this.#current = this.#open();
  }

  #open(): Grpc {
    const grpc = this.#target.open(this.#cas);
    this.#watch(grpc, connectivityState.IDLE);
    return grpc;
  }

  /** The gRPC client for a new request. Its CAs are fixed, so it is replaced when they change. */
  get #grpc(): Grpc {
    const cas = this.#target.cas();
    if (cas !== this.#cas && !this.context.closed.aborted) {
      this.#current.close();
      this.#cas = cas;
      this.#current = this.#open();
    }
    return this.#current;
  }

  #watch(grpc: Grpc, previous: connectivityState): void {
    const { READY, TRANSIENT_FAILURE, SHUTDOWN } = connectivityState;
    const channel = grpc.getChannel();
    const state = channel.getConnectivityState(false);
    if (state === SHUTDOWN || this.context.closed.aborted) return;
    if (previous === READY && state !== READY) this.#emit("lost");
    if (state === READY && previous !== READY) this.#emit("connected");
    if (state === TRANSIENT_FAILURE && previous !== TRANSIENT_FAILURE) this.#emit("unreachable");
    channel.watchConnectivityState(state, Infinity, () => this.#watch(grpc, state));
  }

  /** The headers of a new request. Throws if the client is closed. */
  #headers(name: Method): Metadata {
    const { closed, logId } = this.context;
    closed.throwIfAborted();
    const headers = new Metadata();
    if (logId !== undefined && name !== "Cluster/Status") headers.set(LOG_ID_HEADER, logId);
    return headers;
  }

  /** Runs `attempt` under the retry policy of a new request of the application. */
  async withRetries<T>({ timeout, signal }: RequestOptions, attempt: (timeout: number) => Promise<T>): Promise<T> {
    this.context.throwIfClosing();
    return retry({ deadline: now() + (timeout ?? this.context.timeout), signals: [signal, this.context.closed] }, attempt);
  }

  /** Sends an idempotent unary request, with retries. */
  async request<M extends Method>(name: M, request: Request<M>, options: RequestOptions): Promise<Response<M>> {
    return (await this.withRetries(options, (timeout) => this.unary(name, request, timeout, options.signal))).response;
  }

  /** Sends a unary request once. */
  unary<M extends Method>(name: M, request: Request<M>, timeout: number, signal?: AbortSignal): Promise<Reply<M>> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const { path, serialize, deserialize } = method(name);
      const check = this.context.logCheck();
      let logId: string | undefined;
      const done = (status: ServiceError | null, response?: Response<M>): void => {
        removeListener();
        const otherLog = check(logId);
        if (otherLog && name !== "Cluster/Status") reject(otherLog);
        else if (status) reject(toError(status, check));
        else resolve({ response: response as Response<M>, logId });
      };
      const deadline = Date.now() + Math.max(1, timeout);
      const call = this.#grpc.makeUnaryRequest(path, serialize, deserialize, request, this.#headers(name), { deadline }, done);
      call.on("metadata", (headers: Metadata) => {
        logId = logIdOf(headers);
      });
      const removeListener = onAbort([signal, this.context.closed], (reason) => {
        reject(reason);
        call.cancel();
      });
    });
  }

  serverStream<M extends Method>(name: M, request: Request<M>): ResponseStream<Response<M>> {
    const { path, serialize, deserialize } = method(name);
    const call = this.#grpc.makeServerStreamRequest(path, serialize, deserialize, request, this.#headers(name));
    return new ResponseStream(this.#cancelOnClose(call), this.context.logCheck());
  }

  /** Only for a client that is bound already, so that the member checks the log id. */
  clientStream<M extends Method>(
    name: M,
    done: (error: SynodError | undefined, response?: Response<M>) => void,
  ): ClientWritableStream<Request<M>> {
    const { path, serialize, deserialize } = method(name);
    const callback = (status: ServiceError | null, response?: Response<M>): void =>
      done(status ? fromStatus(status) : undefined, response);
    return this.#cancelOnClose(this.#grpc.makeClientStreamRequest(path, serialize, deserialize, this.#headers(name), callback));
  }

  /** The caller applies `context.logCheck()` to the response. */
  duplexStream<M extends Method>(name: M): ClientDuplexStream<Request<M>, Response<M>> {
    const { path, serialize, deserialize } = method(name);
    return this.#cancelOnClose(this.#grpc.makeBidiStreamRequest(path, serialize, deserialize, this.#headers(name)));
  }

  #cancelOnClose<C extends NodeJS.EventEmitter & { cancel(): void }>(call: C): C {
    const removeListener = onAbort([this.context.closed], () => call.cancel());
    return call.once("status", removeListener);
  }

  close(): void {
    this.#current.close();
  }
}

/** The messages of a server stream, with flow control. */
export class ResponseStream<T> {
  readonly #call: ClientReadableStream<T>;
  readonly #changed = new Notifier();
  #messages: T[] = [];
  #hasHeaders = false;
  #error: SynodError | undefined;
  #isEnded = false;

  constructor(call: ClientReadableStream<T>, check: LogCheck) {
    this.#call = call;
    call.on("metadata", (headers: Metadata) => {
      this.#hasHeaders = true;
      const otherLog = check(logIdOf(headers));
      if (otherLog) this.cancel(otherLog);
    });
    call.on("data", (message: T) => {
      if (this.#isEnded) return;
      if (this.#messages.push(message) >= BUFFERED_MESSAGES) call.pause();
      this.#changed.notify();
    });
    call.on("error", (status: ServiceError) => {
      this.#error ??= toError(status, check);
    });
    // Emitted after the last message and after the error.
    call.on("end", () => {
      this.#isEnded = true;
      this.#changed.notify();
    });
  }

  /** The next message; undefined at the end. A timeout cancels the stream. */
  async next(signals: Signals, timeout = Infinity): Promise<T | undefined> {
    if (this.#messages.length === 0 && !this.#isEnded) {
      this.#call.resume();
      const silence = this.#hasHeaders ? SILENCE_TIMEOUT : ATTEMPT_TIMEOUT;
      if (!(await this.#changed.wait(signals, Math.min(timeout, silence)))) {
        this.cancel(timeout <= silence ? deadlineError() : transportError("the member stopped sending on the stream"));
      }
    }
    throwIfAborted(signals);
    const message = this.#messages.shift();
    if (message === undefined && this.#error) throw this.#error;
    return message;
  }

  /** Ends the stream and discards its buffered messages. */
  cancel(error = transportError("the stream was cancelled")): void {
    this.#error ??= error;
    this.#messages = [];
    this.#isEnded = true;
    this.#call.cancel();
    this.#changed.notify();
  }
}
