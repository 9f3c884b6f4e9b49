import { useEffect, useState } from 'preact/hooks';
import { formatDuration, formatElapsed } from '../format/duration';
import { formatCount, formatInteger } from '../format/number';
import type { Answer } from './answer/answer';
import type { Running } from './answer/use-answer';

interface AnswerFactsProps {
  answer?: Answer;
  running?: Running;
  isStopped?: boolean;
  /** Whether the field has another expression than the one that was run. */
  isChanged: boolean;
}

/** One line: how much came, how long it took; or how much has come so far. */
export function AnswerFacts({ answer, running, isStopped, isChanged }: AnswerFactsProps) {
  return (
    <p class="summary" role="status">
      {running && <Progress running={running} />}
      {isStopped && (
        <>
          <b>Stopped.</b> {answer && 'What is shown may be old or incomplete.'}
        </>
      )}
      {!running && !isStopped && answer && <Facts answer={answer} />}
      {isChanged && <span class="quiet"> · Press Enter to run the changed expression</span>}
    </p>
  );
}

/** Shorter waits are no news. */
const QUIET_MS = 300;
const TICK_MS = 200;

function Progress({ running }: { running: Running }) {
  const { sinceMs, seriesRead, seriesExpected, seriesReadByServer } = running;
  const [, tick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => tick((count) => count + 1), TICK_MS);
    return () => clearInterval(timer);
  }, []);
  const elapsedMs = performance.now() - sinceMs;
  if (elapsedMs < QUIET_MS) return null;
  const expected = Math.max(seriesRead, seriesExpected);
  const progress = seriesRead
    ? `${formatInteger(seriesRead)} of ${formatInteger(expected)} series received`
    : seriesReadByServer
      ? `Running, ${formatInteger(seriesReadByServer)} series read`
      : 'Running';
  return (
    <>
      <span class="spinner" />
      {progress}, {(elapsedMs / 1000).toFixed(1)} s
    </>
  );
}

const SLOW_TRANSFER_MS = 1000;

function Facts({ answer }: { answer: Answer }) {
  const { table, durationMs, serverMs, samplesRead } = answer;
  const step = table?.range?.data.stepSeconds;
  return (
    <>
      <b>{describeResult(answer)}</b> in {formatElapsed(serverMs || durationMs)}
      {serverMs && durationMs - serverMs > SLOW_TRANSFER_MS ? ` (${formatElapsed(durationMs)} with the transfer)` : ''}
      {samplesRead ? `, ${formatCount(samplesRead, 'sample')} read` : ''}
      {step ? `, step ${formatDuration(step * 1000)}` : ''}
    </>
  );
}

function describeResult({ table, other }: Answer): string {
  if (other?.resultType === 'matrix')
    return `${formatCount(other.result.length, 'series', 'series')} with their samples`;
  if (other) return other.resultType === 'scalar' ? 'A number' : 'A text';
  return formatCount(table?.metrics.length ?? 0, 'series', 'series');
}
