// The numbers beside the names of the pages. They come from the same routes as the pages.
import { useEffect } from 'preact/hooks';
import { poll, type PollState } from '../api/poll';
import { BACKGROUND, request } from '../api/request';
import type { QueryData } from '../api/types';
import { countOverdue, type Senders } from '../senders/senders-response';
import type { TargetsResponse } from '../targets/targets-response';
import type { Session } from '../tenants/session';
import { isAllTenants } from '../tenants/tenant-choice';
import { Observable } from './observable';

const COUNTERS = { targets: countTargetsDown, alerts: countAlertsFiring, senders: countSitesOverdue };

type Counted = keyof typeof COUNTERS;

/** `?` while a count cannot be refreshed. */
type Count = number | '?';

export const badgeCounts = new Observable<Partial<Record<Counted, Count>>>({});

/** The area whose open page has loaded the count itself. */
let countedByPage: { area: Counted; count: Count } | undefined;

/** A warning means that a ruler or scraper has not responded. The count may then be too low. */
function unlessPartial(count: number, warnings: string[]): Count {
  return warnings.length ? '?' : count;
}

function setCount(area: Counted, count: Count): void {
  badgeCounts.setIfChanged({ ...badgeCounts.value, [area]: count });
}

/** Returns what ends the requests. */
export function watchBadgeCounts({ chosen }: Session): () => void {
  const hasOneTenant = chosen.length <= 1 && !isAllTenants(chosen);
  const areas: Counted[] = hasOneTenant ? ['targets', 'alerts', 'senders'] : ['targets', 'alerts'];
  const pollers = areas.map((area) => {
    // A page is not refreshed in a hidden tab.
    const countOfPage = () => (area === countedByPage?.area && !document.hidden ? countedByPage.count : undefined);
    const load = async (signal: AbortSignal) => countOfPage() ?? COUNTERS[area](signal);
    const onState = ({ value, error, isOverdue }: PollState<Count | undefined>) => {
      const ofPage = countOfPage();
      if (ofPage !== undefined) return setCount(area, ofPage);
      // Most servers have no sites, so none can be overdue.
      if (area === 'senders' && value === undefined) return setCount(area, 0);
      setCount(area, error?.isTransient || error?.kind === 'timeout' || isOverdue ? '?' : (value ?? 0));
    };
    // The title of a hidden tab shows only the alerts.
    return poll(load, onState, { kind: area === 'alerts' ? 'probe' : 'status' });
  });
  return () => pollers.forEach(({ stop }) => stop());
}

/** Makes the badge of the open page show that page's count, so that the two never differ. */
export function useBadgeCount(area: Counted, found: number | undefined, warnings: string[] = []): void {
  const count = found === undefined ? undefined : unlessPartial(found, warnings);
  useEffect(() => {
    if (count === undefined) return;
    countedByPage = { area, count };
    setCount(area, count);
    return () => {
      if (countedByPage?.area === area) countedByPage = undefined;
    };
  }, [area, count]);
}

/** The query costs next to nothing, but also finds the targets of senders. */
async function countTargetsDown(signal: AbortSignal): Promise<Count> {
  const down = await request<QueryData>('query', { query: 'count(up == 0)' }, signal, BACKGROUND);
  if (!down.data.result.length && !down.warnings.length) return 0;
  const params = { state: 'active', health: 'down', discoveredLabels: 'false' };
  const { data, warnings } = await request<TargetsResponse>('targets', params, signal);
  return unlessPartial(data.activeTargets.length, warnings);
}

/** A count of the series `ALERTS` would include those of senders. */
async function countAlertsFiring(signal: AbortSignal): Promise<Count> {
  const { data, warnings } = await request<{ firing?: number }>('alerts', { only: 'count' }, signal);
  return data.firing === undefined ? '?' : unlessPartial(data.firing, warnings);
}

/** Undefined without sites. */
async function countSitesOverdue(signal: AbortSignal): Promise<number | undefined> {
  const { data } = await request<Senders>('status/senders', {}, signal);
  return countOverdue(data) || (data.sites.length ? 0 : undefined);
}
