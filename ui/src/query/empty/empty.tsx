import { endMsOf, isFault, loadReasons, type Reason } from '../../api/explain';
import { useLoad } from '../../api/use-api';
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
  const load = (signal: AbortSignal) => loadReasons(expression, timeMs, signal);
  const { value: reasons, error } = useLoad([expression, timeMs], load, { kind: 'once' });
  if (error) return <p class="quiet">The server cannot say why: {error.message}</p>;
  return reasons ? <Reasons reasons={reasons} {...handlers} /> : <p class="quiet">Checking why …</p>;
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
