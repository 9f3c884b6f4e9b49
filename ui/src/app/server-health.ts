// Whether the server responds, and which roles it has.
import { poll, type Poller, type PollState } from '../api/poll';
import { ApiError, request } from '../api/request';
import type { ClusterStatus } from '../cluster/cluster-status';
import type { Session } from '../tenants/session';
import { Observable } from './observable';

export interface ServerHealth {
  state: 'ready' | 'starting' | 'unreachable';
  /** How much of its log a starting server has read, between 0 and 1. */
  replayed?: number;
  /** Nodes of a cluster other than queriers show Cluster and Status only. */
  answersQueries: boolean;
  isCluster: boolean;
}

const READY: ServerHealth = { state: 'ready', answersQueries: true, isCluster: false };

export const serverHealth = new Observable<ServerHealth>(READY);

/** Counts how often the server came back; whoever lost a request then asks again. */
export const serverReturns = new Observable(0);

/** An operator's page also polls the list of problems, and starts a probe when that fails. */
const OPERATOR_PROBE_EVERY_MS = 60e3;

let probe: Poller | undefined;

/** Asks for as long as the page is open. */
export function watchServerHealth(session: Session): void {
  if (session.refusal && !session.isOperator) return;
  let wasAway = false;
  let replayed: number | undefined;
  const load = (signal: AbortSignal) =>
    readRoles(session, signal).catch(async (error) => {
      if (error instanceof ApiError && error.kind === 'starting') replayed = await readReplay(signal);
      throw error;
    });
  const onState = ({ value, error, isOverdue }: PollState<ServerHealth>) => {
    const state = error?.kind === 'starting' ? 'starting' : error?.passes || isOverdue ? 'unreachable' : 'ready';
    serverHealth.setIfChanged({ ...(value ?? serverHealth.value), state, ...(state === 'starting' && { replayed }) });
    // A probe that was only slow must not restart the queries that may have slowed it.
    if (state === 'ready' && wasAway) serverReturns.set(serverReturns.value + 1);
    wasAway = Boolean(error?.passes);
  };
  probe = poll(load, onState, { kind: 'probe', everyMs: session.isOperator ? OPERATOR_PROBE_EVERY_MS : undefined });
}

async function readRoles({ isOperator }: Session, signal: AbortSignal): Promise<ServerHealth> {
  try {
    if (!isOperator) {
      // Tenants cannot ask a node for its roles, but only queriers have this route.
      await request('format_query', { query: '1' }, signal);
      return READY;
    }
    const { data } = await request<ClusterStatus>('status/cluster', {}, signal);
    return { ...READY, answersQueries: data.self?.queries ?? true, isCluster: data.mode === 'cluster' };
  } catch (error) {
    if (error instanceof ApiError && error.kind === 'missing') return { ...READY, answersQueries: isOperator };
    throw error;
  }
}

function readReplay(signal: AbortSignal): Promise<number | undefined> {
  return request<{ max: number; current: number }>('status/walreplay', {}, signal).then(
    ({ data }) => (data.max ? data.current / data.max : undefined),
    () => undefined,
  );
}

/** For whoever finds that the server is away: the page says so at once, not at the next check. */
export function checkServerHealth(): void {
  if (serverHealth.value.state === 'ready') probe?.refresh();
}
