import { useEffect, useState } from 'preact/hooks';
import { formatClock, formatDateTime } from '../../format/time';
import { loadAnalysis } from '../load-analysis';
import type { Fix, Reason } from './reasons';

interface EmptyProps {
  expression: string;
  /** The time that was asked for; a table asks for one moment. */
  startMs?: number;
  endMs: number;
  onAsk: (expression: string) => void;
  onEnd: (endMs: number) => void;
}

/** Says why there is no data, and offers the mended expression. */
export function Empty({ expression, startMs, endMs, onAsk, onEnd }: EmptyProps) {
  return (
    <div class="empty">
      <h2>
        {startMs === undefined
          ? `No data at ${formatClock(endMs)}`
          : `No data from ${formatDateTime(startMs)} to ${formatDateTime(endMs)}`}
      </h2>
      <Reasons
        expression={expression}
        timeMs={endMs}
        onAsk={onAsk}
        onEnd={onEnd}
        whenUnknown="The expression is valid, but no series matches it at the end of this time."
      />
    </div>
  );
}

interface ReasonsProps extends Pick<EmptyProps, 'expression' | 'onAsk' | 'onEnd'> {
  timeMs: number;
  /** The text if no reason is found. */
  whenUnknown?: string;
}

export function Reasons({ expression, timeMs, whenUnknown, onAsk, onEnd }: ReasonsProps) {
  const reasons = useReasons(expression, timeMs);
  const apply = (fix: Fix) => ('endMs' in fix ? onEnd(fix.endMs) : onAsk(fix.expression));
  return (
    <>
      {!reasons && <p class="quiet">Checking why …</p>}
      {reasons?.length === 0 && whenUnknown && <p>{whenUnknown}</p>}
      {reasons?.map((reason) => (
        <div class="reason" key={reason.text + reason.code}>
          <p>
            {reason.text} {reason.code && <code>{reason.code}</code>}
          </p>
          <p>
            {reason.fixes.map((fix) => (
              <button
                key={fix.text}
                class="chip"
                title={'expression' in fix ? fix.expression : undefined}
                onClick={() => apply(fix)}
              >
                {fix.text}
              </button>
            ))}
          </p>
        </div>
      ))}
    </>
  );
}

function useReasons(expression: string, timeMs: number): Reason[] | undefined {
  const [reasons, setReasons] = useState<Reason[]>();
  useEffect(() => {
    const abort = new AbortController();
    const { signal } = abort;
    setReasons(undefined);
    loadAnalysis()
      .then(({ findReasons }) => findReasons({ expression, timeMs, signal }))
      .then(
        (found) => signal.aborted || setReasons(found),
        () => signal.aborted || setReasons([]),
      );
    return () => abort.abort();
  }, [expression, timeMs]);
  return reasons;
}
