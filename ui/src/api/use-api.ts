import { useEffect, useState } from 'preact/hooks';
import { checkServerHealth } from '../app/server-health';
import { ApiError, request, type ApiResponse, type Params } from './request';
import { showWarnings } from './warnings';

const RETRY_MS = 2000;

export interface Loaded<T> {
  /** The last response; it stays while a newer request fails, unless the server refuses it. */
  response?: ApiResponse<T>;
  receivedMs?: number;
  /** Why the last request failed. */
  error?: ApiError;
}

interface Options {
  params?: Params;
  /** Asks again after this time, while the page is seen. */
  everyMs?: number;
}

export function useApi<T>(path: string, { params, everyMs }: Options = {}): Loaded<T> {
  const [loaded, setLoaded] = useState<Loaded<T>>({});
  const key = JSON.stringify(params);
  useEffect(() => {
    const abort = new AbortController();
    let timer = 0;
    const askLater = (ms: number) => {
      timer = window.setTimeout(() => (document.hidden ? askLater(1000) : ask()), ms);
    };
    const ask = async () => {
      try {
        const response = await request<T>(path, params, abort.signal);
        setLoaded({ response, receivedMs: Date.now() });
        showWarnings(abort.signal, path, response.warnings);
        if (everyMs) askLater(everyMs);
      } catch (error) {
        if (abort.signal.aborted) return;
        if (!(error instanceof ApiError)) throw error;
        if (error.isFinal) return setLoaded({ error });
        setLoaded((old) => ({ ...old, error }));
        if (error.passes) checkServerHealth();
        if (error.passes || everyMs) askLater(Math.max(everyMs ?? 0, RETRY_MS));
      }
    };
    ask();
    return () => {
      abort.abort();
      clearTimeout(timer);
    };
  }, [path, key, everyMs]);
  return loaded;
}
