/** Waits that end at a timeout or an abort, and leave no timer or listener behind. Durations are milliseconds. */

/** Signals of which any ends an operation. The first one that has aborted gives the reason. */
export type Signals = readonly (AbortSignal | undefined)[];

/** A monotonic clock. */
export const now = (): number => performance.now();

/** `setTimeout` for any delay: Node would run one that is out of range after 1 ms. */
export function timer(delay: number, callback: () => void): NodeJS.Timeout {
  return setTimeout(callback, Math.min(Math.max(Math.ceil(delay), 0), 2 ** 31 - 1));
}

export function throwIfAborted(signals: Signals): void {
  for (const signal of signals) signal?.throwIfAborted();
}

type AbortListener = (reason: unknown) => void;

/** One event listener per signal: Node warns above ten, and adds each in linear time. */
const listeners = new WeakMap<AbortSignal, Set<AbortListener>>();

function dispatch(this: AbortSignal): void {
  for (const listener of listeners.get(this) ?? []) listener(this.reason);
}

/** Calls `listener` once, when one of the signals aborts later. Returns a function that removes it. */
export function onAbort(signals: Signals, listener: AbortListener): () => void {
  const remove = (): void => {
    for (const signal of signals) {
      const set = signal && listeners.get(signal);
      if (set?.delete(once) && set.size === 0) signal?.removeEventListener("abort", dispatch);
    }
  };
  const once = (reason: unknown): void => {
    remove();
    listener(reason);
  };
  for (const signal of signals) {
    if (!signal) continue;
    const set = listeners.get(signal) ?? new Set();
    if (set.size === 0) signal.addEventListener("abort", dispatch);
    listeners.set(signal, set.add(once));
  }
  return remove;
}

/** A condition variable. */
export class Notifier {
  readonly #waiters = new Set<() => void>();

  notify(): void {
    for (const wake of this.#waiters) wake();
  }

  /** Resolves to true at the next `notify`, and to false at the timeout. Rejects with the reason of an abort. */
  wait(signals: Signals, timeout = Infinity): Promise<boolean> {
    return new Promise((resolve, reject) => {
      throwIfAborted(signals);
      const settle = (action: () => void): void => {
        clearTimeout(expiry);
        removeListener();
        this.#waiters.delete(wake);
        action();
      };
      const wake = (): void => settle(() => resolve(true));
      const expiry = timeout === Infinity ? undefined : timer(timeout, () => settle(() => resolve(false)));
      const removeListener = onAbort(signals, (reason) => settle(() => reject(reason)));
      this.#waiters.add(wake);
    });
  }
}

/** Resolves after `delay`. Rejects with the reason of an abort. */
export async function sleep(delay: number, signals: Signals = []): Promise<void> {
  await new Notifier().wait(signals, delay);
}
