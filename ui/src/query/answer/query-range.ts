import { headersFor } from '../../api/credentials';
import { ApiError, BACKGROUND } from '../../api/request';
import type { RangeData, RangeRequest } from './range-data';
import type { WorkerMessage } from './range-worker';

/** The file that build.mjs made of range-worker.ts. */
declare const RANGE_WORKER_FILE: string;

export interface RangeQuery {
  expression: string;
  /** Seconds since 1970. */
  start: number;
  end: number;
  stepSeconds: number;
  /** The user has not written the expression. */
  isBackground?: boolean;
}

/** Aborting ends the worker, which closes the connection, which ends the query on the server. */
export async function queryRange(
  { expression, start, end, stepSeconds, isBackground }: RangeQuery,
  signal: AbortSignal,
  onProgress: (seriesRead: number) => void = () => {},
): Promise<RangeData> {
  signal.throwIfAborted();
  const worker = new Worker(new URL(RANGE_WORKER_FILE, import.meta.url), { type: 'module' });
  const steps = Math.floor((end - start) / stepSeconds);
  const request: RangeRequest = {
    base: new URL('./', location.href).href,
    headers: { ...headersFor('query_range'), ...(isBackground && BACKGROUND) },
    query: expression,
    // The last point is the end of the time, as in the table.
    start: end - steps * stepSeconds,
    end,
    stepSeconds,
  };
  return new Promise<RangeData>((resolve, reject) => {
    signal.addEventListener('abort', () => reject(signal.reason), { once: true });
    worker.onerror = () => reject(new ApiError('failed', 'The browser could not start the reader of the response.'));
    worker.onmessage = ({ data: message }: MessageEvent<WorkerMessage>) => {
      if (message.type === 'progress') onProgress(message.series);
      else if (message.type === 'answer') resolve(message.data);
      else reject(new ApiError(message.kind, message.message, message.status));
    };
    worker.postMessage(request);
  }).finally(() => worker.terminate());
}
