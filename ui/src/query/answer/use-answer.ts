import { useEffect, useRef, useState } from 'preact/hooks';
import { reportFreshness } from '../../api/freshness';
import { OVERDUE_MS, poll } from '../../api/poll';
import type { ApiError } from '../../api/request';
import { checkServerHealth } from '../../app/server-health';
import type { Panel } from '../panel-address';
import { endSecondsOf, type TimeRange } from '../time-range';
import { ask, type Answer } from './answer';
import { watchServerProgress } from './server-progress';

export interface Running {
  sinceMs: number;
  seriesRead: number;
  seriesExpected: number;
  /** By the server, before its answer begins. */
  seriesReadByServer?: number;
}

export interface AnswerState {
  /** The last one for these expressions; it stays until the next is whole. */
  answer?: Answer;
  running?: Running;
  error?: ApiError;
  isStopped?: boolean;
  /** Whether a newer answer has failed or is overdue. */
  isOld?: boolean;
  /** The query is not sent again until the user changes it, or until `resume`. */
  stop: () => void;
  resume: () => void;
}

interface UseAnswerOptions {
  panel: Panel;
  range: TimeRange;
  /** Asks again when it changes. */
  run: number;
  width: () => number;
}

interface State extends Omit<AnswerState, 'stop' | 'resume'> {
  /** The expressions that all of this is about. */
  subject?: string;
  /** All options with which `answer` was asked for. */
  answered?: string;
  /** `sinceMs` of the run that has brought `answer`. */
  answeredRun?: number;
  receivedMs?: number;
}

export function useAnswer({ panel, range, run, width }: UseAnswerOptions): AnswerState {
  const [latest, setState] = useState<State>({});
  const stop = useRef(() => {});
  const { expression, view, showsLimit, stepSeconds, compareWith } = panel;
  const joined = panel.joined.filter(Boolean);
  const { lengthMs, endMs } = range;
  const subject = JSON.stringify([expression, joined]);
  const question = JSON.stringify([subject, view, showsLimit, stepSeconds, compareWith, lengthMs, endMs]);
  const state: State = latest.subject === subject ? latest : {};
  const stopped = useRef<string | undefined>(undefined);

  useEffect(() => {
    if (stopped.current === question) return;
    stopped.current = undefined;
    if (!expression) return setState({});
    const update = (change: (old: State) => State) =>
      setState((old) => {
        const own = old.subject === subject ? old : { subject };
        return { ...own, ...change(own) };
      });

    const load = (signal: AbortSignal) => {
      const sinceMs = performance.now();
      const onProgress = (progress: Partial<Running>) =>
        signal.aborted || update(({ running }) => ({ running: running && { ...running, ...progress } }));
      update(({ error }) => ({
        running: { sinceMs, seriesRead: 0, seriesExpected: 0 },
        error: error?.isTransient ? error : undefined,
        isStopped: false,
      }));
      const stopWatching = watchServerProgress([expression, ...joined], (seriesReadByServer) =>
        onProgress({ seriesReadByServer }),
      );
      signal.addEventListener('abort', stopWatching);
      const onAnswer = (answer: Answer, isWhole: boolean) =>
        signal.aborted ||
        update((old) => {
          // A table alone does not replace a graph.
          if (!isWhole && !answer.table?.range && old.answer?.table?.range) return {};
          const running = isWhole ? undefined : old.running;
          return {
            answer,
            answered: question,
            answeredRun: sinceMs,
            receivedMs: Date.now(),
            running,
            error: undefined,
          };
        });
      const end = endSecondsOf(range);
      return ask({
        panel,
        start: end - lengthMs / 1000,
        end,
        width: width(),
        signal,
        onAnswer,
        onProgress: (seriesRead, seriesExpected) => onProgress({ seriesRead, seriesExpected }),
      }).finally(stopWatching);
    };
    const onFailure = (error: ApiError) => {
      if (error.passes) checkServerHealth();
      update((old) => {
        const staysValid = error.isTransient && old.answered === question;
        return { error, running: undefined, ...(!staysValid && { answer: undefined, receivedMs: undefined }) };
      });
    };
    const poller = poll(load, ({ error, isOverdue }) => error && !isOverdue && onFailure(error), { kind: 'query' });
    stop.current = () => {
      poller.stop();
      stopped.current = question;
      update(() => ({ running: undefined, error: undefined, isStopped: true }));
    };
    return poller.stop;
  }, [question, run]);

  const isOverdue = useHasLasted(Boolean(state.running), state.receivedMs);
  useEffect(() => {
    const source = Symbol();
    reportFreshness(source, { receivedMs: state.receivedMs, error: state.error });
    return () => reportFreshness(source, undefined);
  }, [state.receivedMs, state.error]);

  // The table of the running query is not old while its graph is on the way.
  const isOld = Boolean(state.error) || (isOverdue && state.answeredRun !== state.running?.sinceMs);
  return { ...state, isOld, stop: () => stop.current(), resume: () => (stopped.current = undefined) };
}

/** Whether no answer has come for a while, although a query is running. Refreshes restart the query, but not this wait. */
function useHasLasted(isRunning: boolean, receivedMs: number | undefined): boolean {
  const [hasLasted, setHasLasted] = useState(false);
  useEffect(() => {
    setHasLasted(false);
    if (!isRunning) return;
    const timer = setTimeout(() => setHasLasted(true), OVERDUE_MS);
    return () => clearTimeout(timer);
  }, [isRunning, receivedMs]);
  return isRunning && hasLasted;
}
