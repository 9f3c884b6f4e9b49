import { useEffect, useState } from 'preact/hooks';
import { checkServerHealth, serverReturns } from '../app/server-health';
import { reportFreshness } from './freshness';
import { poll, type PollOptions, type PollState } from './poll';
import { request, type ApiResponse, type Params } from './request';
import { showWarnings } from './warnings';

export interface Load<T> extends PollState<T> {
  /** The result for the previous key, until the first request for this one ends. */
  previous?: T;
}

/** Polls `load`, and starts anew when `key` changes. A result is returned only for its own key. */
export function useLoad<T>(key: unknown, load: (signal: AbortSignal) => Promise<T>, options?: PollOptions): Load<T> {
  const id = JSON.stringify([key, options]);
  const [state, setState] = useState<Load<T> & { id?: string }>({});
  useEffect(() => {
    const source = Symbol();
    const onState = (next: PollState<T>) => {
      const isPending = !next.receivedMs && !next.error;
      setState((old) => ({ ...next, id, previous: isPending ? (old.value ?? old.previous) : undefined }));
      if (options?.kind !== 'once') reportFreshness(source, next);
      if (next.error?.passes) checkServerHealth();
    };
    const poller = poll(load, onState, options);
    const unsubscribe = serverReturns.subscribe(poller.retry);
    return () => {
      unsubscribe();
      poller.stop();
      reportFreshness(source, undefined);
    };
  }, [id]);
  return state.id === id ? state : { previous: state.value ?? state.previous };
}

export type Loaded<T> = Load<ApiResponse<T>> & { response?: ApiResponse<T> };

/** `useLoad` for one request, whose warnings the frame shows. */
export function useApi<T>(path: string, { params, ...options }: PollOptions & { params?: Params } = {}): Loaded<T> {
  const load = async (signal: AbortSignal) => {
    const response = await request<T>(path, params, signal);
    showWarnings(signal, path, response.warnings);
    return response;
  };
  const loaded = useLoad([path, params], load, options);
  return { ...loaded, response: loaded.value };
}
