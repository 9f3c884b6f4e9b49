// The server's list of what does not work. The page shows it, and judges nothing itself.
import { reportFreshness } from '../api/freshness';
import { poll, type PollState } from '../api/poll';
import { request } from '../api/request';
import { Observable, useObservable } from '../app/observable';
import { checkServerHealth } from '../app/server-health';
import type { Tone } from '../components/state';

export interface Problem {
  name: string;
  severity: 'critical' | 'warning' | 'info';
  subject: string;
  /** `cluster` if nodes have it in common. Null for problems of the cluster map, and in a single process. */
  node: string | null;
  /** Those that report it. */
  nodes?: string[];
  since: string;
  description: string;
  advice: string;
}

export const TONES: Record<Problem['severity'], Tone> = { critical: 'bad', warning: 'warn', info: 'none' };

/** Worst first. Undefined while the server does not tell. */
export const problems = new Observable<Problem[] | undefined>(undefined);

/** Asks for as long as the page is open, apart from queries: these may hang when the list matters most. */
export function watchProblems(): void {
  const source = Symbol();
  const load = async (signal: AbortSignal) => (await request<Problem[]>('status/problems', {}, signal)).data;
  const onState = (state: PollState<Problem[]>) => {
    problems.setIfChanged(state.value);
    reportFreshness(source, state);
    if (state.error?.passes || state.isOverdue) checkServerHealth();
  };
  poll(load, onState, { kind: 'probe' });
}

export function seriousOf(list: Problem[] = []): Problem[] {
  return list.filter(({ severity }) => severity !== 'info');
}

/** Whether "none is down" or "none is firing" may be only what Narthex does not see. */
export function useMayBeBlind(warnings: string[] = []): boolean {
  const list = useObservable(problems);
  return warnings.length > 0 || list?.[0]?.severity === 'critical';
}
