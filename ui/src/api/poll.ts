// The one way in which the page loads data: with a timeout, retries and refreshes.
import { ApiError, noResponse } from './request';

export const REFRESH_MS = 10e3;
/** How much longer than the last one a request may take before the data counts as old. */
export const OVERDUE_MS = 4e3;
/** From this age on, the page says that data is old, even if no request has failed. */
const OLD_MS = REFRESH_MS + OVERDUE_MS;
const TIMEOUT_MS = 10e3;
/** A page has no data before its first response, so a slow one is worth the wait. */
const FIRST_TIMEOUT_MS = 30e3;
/** A hanging probe delays the recovery of all pages. */
const PROBE_TIMEOUT_MAX_MS = 30e3;
/** More than the default of `--query.timeout`. */
const TIMEOUT_MAX_MS = 150e3;
const RETRY_MS = 1e3;
const RETRY_MAX_MS = 5e3;
/** A costly request keeps the server busy for at most one part in this many. */
const COSTLY_PAUSE_FACTOR = 20;
const COSTLY_PAUSE_MAX_MS = 300e3;

export interface PollOptions {
  /**
   * - `status`, the default: cheap, and refreshed.
   * - `probe`: the same, but also in a hidden tab, and its timeout stays short.
   * - `costly`: refreshed less often if it takes long.
   * - `once`: about a fixed time, so it is only retried.
   * - `query`: the same without a timeout, because the user can stop it.
   */
  kind?: 'status' | 'probe' | 'costly' | 'once' | 'query';
  everyMs?: number;
}

export interface PollState<T> {
  /** The last result. It stays while newer requests fail, unless the server refuses them. */
  value?: T;
  receivedMs?: number;
  /** Why the last request failed. */
  error?: ApiError;
  /** The pending request takes unusually long. */
  isOverdue?: boolean;
  /** The result has aged during a long pause or a long request. */
  isOld?: boolean;
}

export interface Poller {
  stop: () => void;
  /** Sends a request at once if the last one has failed or is overdue. */
  retry: () => void;
  /** Sends a request at once, unless one is pending. */
  refresh: () => void;
}

/** The pause before a request that took `durationMs` is repeated. */
export function costlyPauseMs(durationMs: number, leastMs: number): number {
  return Math.min(COSTLY_PAUSE_MAX_MS, Math.max(leastMs, COSTLY_PAUSE_FACTOR * durationMs));
}

/** The signal of `load` is aborted when its result is no longer in use. */
export function poll<T>(
  load: (signal: AbortSignal) => Promise<T>,
  onState: (state: PollState<T>) => void,
  { kind = 'status', everyMs = REFRESH_MS }: PollOptions = {},
): Poller {
  const isRefreshed = kind !== 'once' && kind !== 'query';
  let state: PollState<T> = {};
  let pending: AbortController | undefined;
  let shown: AbortController | undefined;
  let timers: ReturnType<typeof setTimeout>[] = [];
  let ageTimer: ReturnType<typeof setTimeout> | undefined;
  let isDue = false;
  let failures = 0;
  let usualMs = 0;
  let timeoutMs = kind === 'probe' ? TIMEOUT_MS : kind === 'status' ? FIRST_TIMEOUT_MS : TIMEOUT_MAX_MS;

  const update = (next: PollState<T>) => onState((state = next));
  const after = (ms: number, run: () => void) => timers.push(setTimeout(run, ms));
  const cancel = () => {
    timers.forEach(clearTimeout);
    timers = [];
    isDue = false;
    pending?.abort();
    pending = undefined;
  };
  const startIfVisible = () => isDue && (kind === 'probe' || !document.hidden) && start();
  const startAfter = (ms: number) =>
    after(ms, () => {
      isDue = true;
      startIfVisible();
    });
  const refreshAfter = (durationMs: number) =>
    isRefreshed && startAfter(kind === 'costly' ? costlyPauseMs(durationMs, everyMs) : everyMs);
  // A server that has become slow gets twice the time at each attempt.
  const allowTwice = (durationMs: number) => {
    const maxMs = kind === 'probe' ? PROBE_TIMEOUT_MAX_MS : TIMEOUT_MAX_MS;
    if (isRefreshed) timeoutMs = Math.min(maxMs, Math.max(TIMEOUT_MS, 2 * durationMs));
  };
  // A query that keeps running into the timeout of a gateway must not keep the server busy.
  const retryAfter = (durationMs: number) => {
    const pauseMs = Math.min(RETRY_MAX_MS, RETRY_MS * ++failures);
    const isCostly = kind !== 'status' && kind !== 'probe' && durationMs > OVERDUE_MS;
    startAfter(isCostly && failures > 1 ? costlyPauseMs(durationMs, pauseMs) : pauseMs);
  };

  const succeed = (value: T, durationMs: number) => {
    shown?.abort();
    [shown, pending] = [pending, undefined];
    cancel();
    [failures, usualMs] = [0, durationMs];
    allowTwice(durationMs);
    refreshAfter(durationMs);
    clearTimeout(ageTimer);
    // A request that only waits for a hidden tab starts as soon as the tab is seen.
    if (isRefreshed) ageTimer = setTimeout(() => isDue || update({ ...state, isOld: true }), OLD_MS);
    update({ value, receivedMs: Date.now() });
  };
  const fail = (error: ApiError, durationMs: number) => {
    cancel();
    if (error.isTransient) retryAfter(durationMs);
    else refreshAfter(durationMs);
    update(error.isFinal ? { error } : { ...state, error, isOverdue: false });
  };
  const start = () => {
    cancel();
    const { signal } = (pending = new AbortController());
    const beganMs = performance.now();
    after(OVERDUE_MS + usualMs, () => update({ ...state, isOverdue: true }));
    if (kind !== 'query') {
      after(timeoutMs, () => {
        allowTwice(timeoutMs);
        fail(noResponse(), 0);
      });
    }
    load(signal).then(
      (value) => signal.aborted || succeed(value, performance.now() - beganMs),
      (error) => signal.aborted || fail(asApiError(error), performance.now() - beganMs),
    );
  };

  document.addEventListener('visibilitychange', startIfVisible);
  start();
  return {
    stop: () => {
      document.removeEventListener('visibilitychange', startIfVisible);
      cancel();
      clearTimeout(ageTimer);
      shown?.abort();
    },
    retry: () => (state.error?.isTransient || state.isOverdue) && start(),
    refresh: () => pending || start(),
  };
}

/** A response of an unexpected shape must not end the refreshes. */
function asApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError('failed', `The response cannot be read: ${error}`);
}
