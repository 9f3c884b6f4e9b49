import { useEffect, useState } from 'preact/hooks';
import { endMsOf, isFault, loadReasons, type Reason } from '../../api/explain';
import { State } from '../../components/state';
import { formatClock, formatDateTime } from '../../format/time';

export interface FixHandlers {
  onAsk: (expression: string) => void;
  onEnd: (endMs: number) => void;
}

interface EmptyProps extends FixHandlers {
  expression: string;
  /** The time that was asked for; a table asks for one moment. */
  startMs?: number;
  endMs: number;
}

/** Says why there is no data, and offers the mended expression. */
export function Empty({ expression, startMs, endMs, ...handlers }: EmptyProps) {
  return (
    <div class="empty">
      <h2>
        {startMs === undefined
          ? `No data at ${formatClock(endMs)}`
          : `No data from ${formatDateTime(startMs)} to ${formatDateTime(endMs)}`}
      </h2>
      <AskedReasons expression={expression} timeMs={endMs} {...handlers} />
    </div>
  );
}

export function AskedReasons({
  expression,
  timeMs,
  ...handlers
}: FixHandlers & { expression: string; timeMs: number }) {
  const [state, setState] = useState<{ reasons?: Reason[]; error?: Error }>({});
  useEffect(() => {
    const abort = new AbortController();
    const { signal } = abort;
    setState({});
    loadReasons(expression, timeMs, signal).then(
      (reasons) => signal.aborted || setState({ reasons }),
      (error) => signal.aborted || setState({ error }),
    );
    return () => abort.abort();
  }, [expression, timeMs]);
  if (state.error) return <p class="quiet">The server cannot say why: {state.error.message}</p>;
  return state.reasons ? <Reasons reasons={state.reasons} {...handlers} /> : <p class="quiet">Checking why …</p>;
}

export function Reasons({ reasons, onAsk, onEnd }: FixHandlers & { reasons: Reason[] }) {
  return (
    <>
      {reasons.map((reason, index) => (
        <div class="reason" key={index}>
          <p>
            <Verdict reason={reason} /> <bdi>{reason.text}</bdi>
          </p>
          {reason.code && (
            <p>
              <code>{reason.code}</code>
            </p>
          )}
          <p>
            {reason.fixes.map((fix, index) => (
              <button
                key={index}
                class="chip"
                title={'expression' in fix ? fix.expression : undefined}
                onClick={() => ('time' in fix ? onEnd(endMsOf(fix)) : onAsk(fix.expression))}
              >
                <bdi>{fix.text}</bdi>
              </button>
            ))}
          </p>
        </div>
      ))}
    </>
  );
}

function Verdict({ reason }: { reason: Reason }) {
  if (reason.allIsWell) return <State tone="ok">No fault.</State>;
  return isFault(reason) ? <State tone="warn">Finds nothing.</State> : null;
}
