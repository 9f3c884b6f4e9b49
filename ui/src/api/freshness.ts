// The age of the data that the page shows. The frame displays it, so that no page can forget it.
import { Observable } from '../app/observable';
import type { PollState } from './poll';

type Source = Omit<PollState<unknown>, 'value'>;

export interface Freshness {
  /** When the oldest data arrived. */
  oldestMs?: number;
  /** The oldest data whose refresh has failed or is overdue. */
  stale?: Source;
  /** Whether some data is old, perhaps only because it takes long to load. */
  isOld?: boolean;
  /** Whether the first response for a part of the page is overdue. */
  isWaiting: boolean;
}

export const freshness = new Observable<Freshness>({ isWaiting: false });

const sources = new Map<symbol, Source>();

/** Undefined removes the source. */
export function reportFreshness(id: symbol, source: Source | undefined): void {
  if (source) sources.set(id, source);
  else sources.delete(id);
  const all = [...sources.values()];
  const shown = all.filter(({ receivedMs }) => receivedMs).sort((a, b) => a.receivedMs! - b.receivedMs!);
  freshness.set({
    oldestMs: shown[0]?.receivedMs,
    stale: shown.find(({ error, isOverdue }) => error || isOverdue),
    isOld: shown.some(({ isOld }) => isOld),
    isWaiting: all.some(({ receivedMs, error, isOverdue }) => !receivedMs && !error && isOverdue),
  });
}
