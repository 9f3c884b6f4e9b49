import { useEffect, useRef, useState } from 'preact/hooks';
import { ApiError } from '../../api/request';
import { checkServerHealth } from '../../app/server-health';
import type { Panel } from '../panel-address';
import { endOf, type TimeRange } from '../time-range';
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
  /** The last one; it stays until the next is whole. */
  answer?: Answer;
  running?: Running;
  error?: ApiError;
  isStopped?: boolean;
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

export function useAnswer({ panel, range, run, width }: UseAnswerOptions): AnswerState {
  const [state, setState] = useState<Omit<AnswerState, 'stop' | 'resume'>>({});
  const stop = useRef(() => {});
  const { expression, view, showsLimit, stepSeconds, compareWith } = panel;
  const joined = panel.joined.filter(Boolean);
  const { lengthMs, endMs } = range;
  const question = JSON.stringify([expression, view, showsLimit, stepSeconds, compareWith, joined, lengthMs, endMs]);
  const stopped = useRef<string | undefined>(undefined);

  useEffect(() => {
    if (stopped.current === question) return;
    stopped.current = undefined;
    if (!expression) return setState({});
    const abort = new AbortController();
    const { signal } = abort;
    stop.current = () => {
      abort.abort();
      stopped.current = question;
      setState(({ answer }) => ({ answer, isStopped: true }));
    };
    const sinceMs = performance.now();
    setState(({ answer }) => ({ answer, running: { sinceMs, seriesRead: 0, seriesExpected: 0 } }));

    const stopWatching = watchServerProgress([expression, ...panel.joined], (seriesReadByServer) =>
      setState((old) => (old.running ? { ...old, running: { ...old.running, seriesReadByServer } } : old)),
    );
    signal.addEventListener('abort', stopWatching);

    const end = Math.floor(endOf(range) / 1000);
    ask({
      panel,
      start: end - range.lengthMs / 1000,
      end,
      width: width(),
      signal,
      onAnswer: (answer, isWhole) => {
        if (signal.aborted) return;
        setState((old) => ({
          // A table alone does not replace a graph.
          answer: isWhole || answer.table?.range || !old.answer?.table?.range ? answer : old.answer,
          running: isWhole ? undefined : old.running,
        }));
      },
      onProgress: (seriesRead, seriesExpected) => {
        if (!signal.aborted) setState((old) => ({ ...old, running: { sinceMs, seriesRead, seriesExpected } }));
      },
    })
      .catch((error) => {
        if (signal.aborted) return;
        if (!(error instanceof ApiError)) throw error;
        if (error.passes) checkServerHealth();
        // The last answer stays while the server is away; an error of the expression belongs to a new answer.
        setState(({ answer }) => ({ answer: error.passes ? answer : undefined, error }));
      })
      .finally(stopWatching);
    return () => abort.abort();
  }, [question, run]);

  return { ...state, stop: () => stop.current(), resume: () => (stopped.current = undefined) };
}
