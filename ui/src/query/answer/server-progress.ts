// How far the server is with a query of which no byte has arrived yet.
import { request } from '../../api/request';

interface RunningQuery {
  query: string;
  seriesRead?: number;
}

const INTERVAL_MS = 1000;

/** Reports the series that the server has read for the expressions, until the returned function is called. */
export function watchServerProgress(expressions: string[], onProgress: (seriesRead: number) => void): () => void {
  const abort = new AbortController();
  // The server cuts long texts off.
  const isOwn = ({ query }: RunningQuery) => expressions.some((expression) => expression.startsWith(query));
  const look = async () => {
    const answer = await request<{ running: RunningQuery[] }>('status/queries', {}, abort.signal).catch(() => {});
    if (!answer || abort.signal.aborted) return;
    const seriesRead = Math.max(0, ...answer.data.running.filter(isOwn).map(({ seriesRead = 0 }) => seriesRead));
    if (seriesRead) onProgress(seriesRead);
    timer = setTimeout(look, INTERVAL_MS);
  };
  let timer = setTimeout(look, INTERVAL_MS);
  return () => {
    clearTimeout(timer);
    abort.abort();
  };
}
