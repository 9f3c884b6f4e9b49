// What `targets` answers.
import type { Labels } from '../api/types';
import { formatCount } from '../format/number';

export interface Target {
  /** Absent where the page asked for a short answer. */
  discoveredLabels?: Labels;
  labels: Labels;
  scrapePool: string;
  scrapeUrl: string;
  globalUrl: string;
  health: 'up' | 'down' | 'unknown';
  lastError: string;
  lastScrape: string;
  /** Seconds. */
  lastScrapeDuration: number;
  scrapeInterval: string;
  scrapeTimeout: string;
  /** The node that scrapes it, in a cluster. */
  scraper?: string;
  /** Absent if nothing is wrong. */
  details?: ScrapeDetails;
}

export interface ScrapeDetails {
  lastErrorKind?: string;
  lastErrorLine?: number;
  /** That line, or the start of the response. Only operators get it. */
  lastResponse?: string;
  refusedSamples?: { reason: string; count: number; example: string }[];
  /** The silent scraper that owns the target. */
  coveringFor?: string;
}

export interface JobStatus {
  found: number;
  refused: number;
  refusedExamples: { source: string; error: string }[];
  discoveryErrors: string[];
  isDiscovering: boolean;
}

export interface DroppedTarget {
  discoveredLabels: Labels;
  scrapePool?: string;
  /** Index of the rule in `relabel_configs` that dropped it. */
  relabelRule?: number;
}

export interface TargetsResponse {
  activeTargets: Target[];
  droppedTargets: DroppedTarget[];
  /** By scrape pool. The list of dropped targets may be shorter. */
  droppedTargetCounts: Record<string, number>;
  /** How many dropped targets match the search of a request for a page. */
  droppedMatches?: number;
  jobs?: Record<string, JobStatus>;
}

export function hasFault(job?: JobStatus): boolean {
  return Boolean(job?.refused || job?.discoveryErrors.length);
}

export function countRefused({ details }: Target): number {
  return (details?.refusedSamples ?? []).reduce((sum, { count }) => sum + count, 0);
}

/** Several targets may have one address, and those of different jobs even the same labels. */
export function keyOfTarget({ scrapePool, scrapeUrl, labels }: Target): string {
  return `${scrapePool} ${scrapeUrl} ${JSON.stringify(labels)}`;
}

/** Which scrapers are silent, and how many of their targets others cover. */
export function describeCovering(targets: Target[]): string | undefined {
  const owners = targets.flatMap(({ details }) => details?.coveringFor ?? []);
  if (!owners.length) return undefined;
  const silent = [...new Set(owners)].sort();
  const subject = silent.length === 1 ? `The scraper ${silent[0]} is` : `The scrapers ${silent.join(', ')} are`;
  return `${subject} silent. Other scrapers cover ${formatCount(owners.length, 'target')}.`;
}

export function isDown(target: Target): boolean {
  return target.health === 'down';
}

export function groupBy<T>(items: T[], keyOf: (item: T) => string): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const group = groups.get(keyOf(item));
    if (group) group.push(item);
    else groups.set(keyOf(item), [item]);
  }
  return groups;
}
