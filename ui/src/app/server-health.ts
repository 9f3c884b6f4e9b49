// Whether the server answers, and the numbers beside the names of the pages.
import { countSeries } from '../api/instant';
import { ApiError, request } from '../api/request';
import type { ClusterStatus } from '../cluster/cluster-status';
import type { TargetsResponse } from '../targets/targets-response';
import type { Session } from '../tenants/session';
import { Observable } from './observable';

const ASK_EVERY_MS = 15e3;
const ASK_AGAIN_MS = 1e3;

export interface ServerHealth {
  state: 'ready' | 'starting' | 'unreachable';
  /** How much of its log a starting server has read, between 0 and 1. */
  replayed?: number;
  /** Nodes of a cluster other than queriers show Cluster and Status only. */
  answersQueries: boolean;
  isCluster: boolean;
  targetsDown: number;
  alertsFiring: number;
}

const READY: ServerHealth = {
  state: 'ready',
  answersQueries: true,
  isCluster: false,
  targetsDown: 0,
  alertsFiring: 0,
};

export const serverHealth = new Observable<ServerHealth>(READY);

/** Counts how often the server came back; whoever lost a request then asks again. */
export const serverReturns = new Observable(0);

/** Asks for as long as the page is open. */
export async function watchServerHealth(session: Session): Promise<void> {
  if (session.refusal && !session.isOperator) return;
  for (;;) {
    const before = serverHealth.value.state;
    const health = await readHealth(session);
    // Equal news render nothing.
    if (JSON.stringify(health) !== JSON.stringify(serverHealth.value)) serverHealth.set(health);
    if (health.state === 'ready' && before !== 'ready') serverReturns.set(serverReturns.value + 1);
    await pause(health.state === 'ready' ? ASK_EVERY_MS : ASK_AGAIN_MS);
  }
}

async function readHealth({ isOperator, refusal }: Session): Promise<ServerHealth> {
  try {
    if (!isOperator) return { ...READY, ...(await countTrouble()) };
    const cluster = await orWithout(request<ClusterStatus>('status/cluster'));
    const answersQueries = cluster?.data.self?.queries ?? true;
    return {
      state: 'ready',
      answersQueries,
      isCluster: cluster?.data.mode === 'cluster',
      ...(answersQueries && !refusal ? await countTrouble() : { targetsDown: 0, alertsFiring: 0 }),
    };
  } catch (error) {
    const previous = serverHealth.value;
    if (error instanceof ApiError && error.kind === 'starting') {
      return { ...previous, state: 'starting', replayed: await readReplay() };
    }
    if (error instanceof ApiError && error.kind === 'unreachable') return { ...previous, state: 'unreachable' };
    // Tenants cannot ask a node for its roles.
    if (error instanceof ApiError && error.kind === 'missing' && !isOperator)
      return { ...READY, answersQueries: false };
    return previous;
  }
}

async function countTrouble() {
  const [targetsDown, alertsFiring] = await Promise.all([
    countTargetsDown(),
    countSeries('ALERTS{alertstate="firing"}'),
  ]);
  return { targetsDown, alertsFiring };
}

/** The query costs next to nothing, but also finds the targets of senders. */
async function countTargetsDown(): Promise<number> {
  if (!(await countSeries('up == 0'))) return 0;
  const params = { state: 'active', health: 'down', discoveredLabels: 'false' };
  const response = await orWithout(request<TargetsResponse>('targets', params));
  return response?.data.activeTargets.length ?? 0;
}

/** Undefined where the server does not have this part of the API. */
async function orWithout<T>(response: Promise<T>): Promise<T | undefined> {
  try {
    return await response;
  } catch (error) {
    if (error instanceof ApiError && !error.passes) return undefined;
    throw error;
  }
}

async function readReplay(): Promise<number | undefined> {
  try {
    const { data } = await request<{ max: number; current: number }>('status/walreplay');
    return data.max ? data.current / data.max : undefined;
  } catch {
    return undefined;
  }
}

let endPause = () => {};

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => {
    endPause = resolve;
    setTimeout(resolve, ms);
  });
}

/** For whoever finds that the server is away: the page says so at once, not at the next check. */
export function checkServerHealth(): void {
  if (serverHealth.value.state === 'ready') endPause();
}
