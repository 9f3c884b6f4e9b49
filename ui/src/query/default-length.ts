// The range of graphs whose address names none. On a server that has just begun to scrape, an hour would be empty.
import { useEffect, useState } from 'preact/hooks';
import { countSeries } from '../api/instant';
import { request } from '../api/request';
import { session } from '../tenants/session';
import { DEFAULT_LENGTH_MS } from './time-range';

const SHORT_LENGTHS_MS = [2, 5, 15, 30].map((minutes) => minutes * 60e3);

export function useDefaultLength(): number {
  const [lengthMs, setLengthMs] = useState(DEFAULT_LENGTH_MS);
  // Without an answer, an hour is as good as any.
  useEffect(() => void findLength().then(setLengthMs, () => {}), []);
  return lengthMs;
}

async function findLength(): Promise<number> {
  if (!session.value?.isOperator) return DEFAULT_LENGTH_MS;
  const { data } = await request<{ startTime: string; serverTime: string }>('status/runtimeinfo');
  const startMs = Date.parse(data.startTime);
  const fitting = SHORT_LENGTHS_MS.find((length) => length >= 2 * (Date.parse(data.serverTime) - startMs));
  if (!fitting) return DEFAULT_LENGTH_MS;
  // A process that was only restarted has older samples.
  const [before, now] = await Promise.all([countSeries('last_over_time(up[1h])', startMs - 1000), countSeries('up')]);
  return now && !before ? fitting : DEFAULT_LENGTH_MS;
}
