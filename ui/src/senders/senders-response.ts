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
  state: 'silent' | 'late' | 'current' | 'ended';
  /** The time of its newest `up`, in seconds. */
  newest: number;
  lagSeconds: number;
  intervalSeconds: number;
  targets: number;
  hint: string | null;
}

export interface Connection {
  state: 'refused' | 'delayed' | 'writing' | 'idle';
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

export function isOverdue({ state }: Site): boolean {
  return state === 'silent' || state === 'late';
}
