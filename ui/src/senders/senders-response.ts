// What `status/senders` answers. Both lists have the worst first.
import type { Labels } from '../api/types';

export interface Senders {
  siteLabels: string[];
  sites: Site[];
  connections: Connection[];
}

export interface Site {
  labels: Labels;
  /** Selects its `up`. */
  selector: string;
  state: 'silent' | 'late' | 'current' | 'ended' | 'unknown';
  /** The age of the last successful read. Absent while reads succeed. */
  unconfirmedSeconds?: number;
  /** The time of its newest `up`, in seconds. */
  newest: number;
  /** Negative if its clock is ahead. */
  lagSeconds: number;
  intervalSeconds: number;
  targets: number;
  hint: string | null;
}

export interface Connection {
  state: 'refused' | 'unknown' | 'delayed' | 'writing' | 'idle';
  /** Empty for the sum of those that found no room in the list. */
  address: string;
  userAgent: string;
  token: string;
  idleSeconds: number;
  samplesPerSecond: number;
  /** Requests by reason. */
  refusals: Record<string, number>;
  lastRefusal: { reason: string; message: string; ageSeconds: number } | null;
  nodes: string[];
}

/** The API keeps the last known state of a site that it cannot read. */
export function withUnknownSites(senders: Senders): Senders {
  const sites = senders.sites.map((site): Site =>
    site.unconfirmedSeconds == null ? site : { ...site, state: 'unknown' },
  );
  return { ...senders, sites };
}

export function isOverdue({ state }: Site): boolean {
  return state === 'silent' || state === 'late';
}

export function countOverdue(senders: Senders): number {
  return withUnknownSites(senders).sites.filter(isOverdue).length;
}
