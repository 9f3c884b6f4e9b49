// Counts the firing alerts without loading thousands of them at every refresh.
import type { Alert } from '../alerts/rules-response';
import { BACKGROUND, request } from '../api/request';
import type { QueryData } from '../api/types';

/** A list of up to this many alerts costs about as much as a query. */
const SHORT_LIST_MAX = 100;
const LIST_AGE_MAX_MS = 120e3;

interface Firing {
  count: number;
  warnings: string[];
}

interface Listing extends Firing {
  isLong: boolean;
  receivedMs: number;
  /** The count of the series `ALERTS` at that time. */
  seriesCount?: number;
}

/**
 * Only the list of alerts is exact, because senders write the series `ALERTS` too. So the series stand in for a long
 * list while their count is unchanged, or if it was equal to that of the list.
 */
export function firingCounter(): (signal: AbortSignal) => Promise<Firing> {
  let last: Listing | undefined;
  return async (signal) => {
    let seriesCount = last?.isLong ? await countSeries(signal) : undefined;
    if (last && seriesCount !== undefined && Date.now() - last.receivedMs < LIST_AGE_MAX_MS) {
      if (seriesCount === last.seriesCount) return last;
      // The series also end when their ruler does.
      if (seriesCount && last.seriesCount === last.count) return { count: seriesCount, warnings: [] };
    }
    const { data, warnings } = await request<{ alerts: Alert[] }>('alerts', {}, signal);
    const isLong = data.alerts.length > SHORT_LIST_MAX;
    if (isLong && !last?.isLong) seriesCount = await countSeries(signal);
    const count = data.alerts.filter(({ state }) => state === 'firing').length;
    return (last = { count, warnings, isLong, seriesCount, receivedMs: Date.now() });
  };
}

/** Undefined if the query fails or lacks data. The rulers may respond all the same. */
function countSeries(signal: AbortSignal): Promise<number | undefined> {
  return request<QueryData>('query', { query: 'count(ALERTS{alertstate="firing"})' }, signal, BACKGROUND).then(
    ({ data, warnings }) => {
      if (warnings.length || data.resultType !== 'vector') return undefined;
      return Number(data.result[0]?.value?.[1] ?? 0);
    },
    () => undefined,
  );
}
