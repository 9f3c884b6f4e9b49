// Why an expression has no series, as the server says it.
import { BACKGROUND, request } from './request';

/** The server has run each. `time` is seconds since 1970, at which the same expression has series. */
export type Fix = { text: string } & ({ expression: string } | { time: number });

export interface Reason {
  kind: string;
  /** The expression is empty because nothing is wrong, as that of an alert usually is. */
  allIsWell: boolean;
  text: string;
  /** The part of the expression that it is about. */
  code?: string;
  fixes: Fix[];
}

export function isFault({ allIsWell, kind }: Reason): boolean {
  return !allIsWell && kind !== 'unknown';
}

/** Empty if the expression has series at `timeMs`, or if the server is too old to say. */
export async function loadReasons(expression: string, timeMs: number, signal?: AbortSignal): Promise<Reason[]> {
  const params = { query: expression, time: timeMs / 1000, only: 'reasons' };
  const { data } = await request<{ reasons?: Reason[] }>('explain', params, signal, BACKGROUND);
  return data.reasons ?? [];
}

/** The address has whole seconds, and must not end before the sample. */
export function endMsOf({ time }: { time: number }): number {
  return Math.ceil(time) * 1000;
}
