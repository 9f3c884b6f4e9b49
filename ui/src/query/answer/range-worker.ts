// Fetches and reads range queries off the main thread, which stays free to scroll and to type.
import { ApiError, readEnvelope, send, type FailureKind } from '../../api/request';
import type { RangeData, RangeRequest } from './range-data';
import { RangeReader } from './range-reader';

export type WorkerMessage =
  | { type: 'progress'; series: number }
  | { type: 'answer'; data: RangeData }
  | { type: 'error'; kind: FailureKind; message: string; status: number };

const PROGRESS_EVERY_MS = 250;

function post(message: WorkerMessage, transfer: Transferable[] = []): void {
  postMessage(message, { transfer });
}

onmessage = async ({ data: request }: MessageEvent<RangeRequest>) => {
  try {
    const data = await queryRange(request);
    post({ type: 'answer', data }, [data.values.buffer as ArrayBuffer]);
  } catch (error) {
    if (error instanceof ApiError) {
      post({ type: 'error', kind: error.kind, message: error.message, status: error.status });
    } else {
      post({ type: 'error', kind: 'failed', message: 'The response ended early.', status: 0 });
    }
  }
};

async function queryRange({ base, headers, query, start, end, stepSeconds }: RangeRequest): Promise<RangeData> {
  const body = new URLSearchParams({
    query,
    start: String(start),
    end: String(end),
    step: String(stepSeconds),
    stats: 'true',
    partial_response: 'true',
  });
  // No timeout: the page ends the worker.
  const { signal } = new AbortController();
  const response = await send(`${base}api/v1/query_range`, { method: 'POST', body, headers, signal });
  if (!response.ok || !response.body) {
    await readEnvelope(response);
    throw new ApiError('failed', 'The response was empty.', response.status);
  }

  const steps = Math.floor((end - start) / stepSeconds + 1e-6) + 1;
  const reader = new RangeReader(start, stepSeconds, steps);
  const stream = response.body.getReader();
  let reportedMs = performance.now();
  for (;;) {
    const { done, value } = await stream.read();
    if (done) return reader.finish();
    reader.push(value);
    if (performance.now() - reportedMs > PROGRESS_EVERY_MS) {
      reportedMs = performance.now();
      post({ type: 'progress', series: reader.seriesRead });
    }
  }
}
