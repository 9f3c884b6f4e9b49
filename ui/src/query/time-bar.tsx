import { useState } from 'preact/hooks';
import { useObservable } from '../app/observable';
import { inUtc } from '../app/preferences';
import { Icon } from '../components/icon';
import { formatDateTime, parseDateTime } from '../format/time';
import { describeLength, endOf, LENGTHS_MS, REFRESH_SECONDS, shift, type TimeRange } from './time-range';

interface TimeBarProps {
  range: TimeRange;
  onRange: (range: TimeRange) => void;
  /** 0: the page asks when it is told to. */
  refreshSeconds?: number;
  onRefresh?: (seconds: number) => void;
}

export function TimeBar({ range, onRange, refreshSeconds, onRefresh }: TimeBarProps) {
  const [isCustom, setIsCustom] = useState(false);
  return (
    <div class="time-bar" role="group" aria-label="Time of all graphs and tables">
      <button
        class="square"
        aria-label="Earlier"
        title="Half a range earlier  ["
        onClick={() => onRange(shift(range, -1))}
      >
        <Icon name="left" />
      </button>
      <LengthSelect range={range} onRange={onRange} isCustom={isCustom} onCustom={setIsCustom} />
      <button
        class="square"
        aria-label="Later"
        title="Half a range later  ]"
        disabled={!range.endMs}
        onClick={() => onRange(shift(range, 1))}
      >
        <Icon name="right" />
      </button>
      {isCustom && (
        <FromTo
          range={range}
          onRange={(next) => {
            setIsCustom(false);
            onRange(next);
          }}
        />
      )}
      {!isCustom && range.endMs && (
        <span class="until">
          {formatDateTime(range.endMs - range.lengthMs)} to {formatDateTime(range.endMs)}{' '}
          <button class="link" onClick={() => onRange({ lengthMs: range.lengthMs })}>
            Back to now
          </button>
        </span>
      )}
      <span class="space" />
      {onRefresh && (
        <label class="small refresh">
          Refresh{' '}
          <select value={refreshSeconds} onChange={(event) => onRefresh(Number(event.currentTarget.value))}>
            <option value={0}>off</option>
            {REFRESH_SECONDS.map((seconds) => (
              <option key={seconds} value={seconds}>
                {seconds} s
              </option>
            ))}
          </select>
        </label>
      )}
      <ZoneButton />
    </div>
  );
}

interface LengthSelectProps {
  range: TimeRange;
  onRange: (range: TimeRange) => void;
  isCustom: boolean;
  onCustom: (isCustom: boolean) => void;
}

function LengthSelect({ range, onRange, isCustom, onCustom }: LengthSelectProps) {
  const name = (lengthMs: number) => (range.endMs ? describeLength(lengthMs) : `Last ${describeLength(lengthMs)}`);
  const lengths = LENGTHS_MS.includes(range.lengthMs) ? LENGTHS_MS : [range.lengthMs, ...LENGTHS_MS];
  const choose = (value: string) => {
    onCustom(value === 'custom');
    if (value !== 'custom') onRange({ ...range, lengthMs: Number(value) });
  };
  return (
    <select
      aria-label="Range"
      value={isCustom ? 'custom' : String(range.lengthMs)}
      onChange={(event) => choose(event.currentTarget.value)}
    >
      {lengths.map((length) => (
        <option key={length} value={length}>
          {name(length)}
        </option>
      ))}
      <option value="custom">From … to …</option>
    </select>
  );
}

function FromTo({ range, onRange }: { range: TimeRange; onRange: (range: TimeRange) => void }) {
  const endMs = endOf(range);
  const [from, setFrom] = useState(formatDateTime(endMs - range.lengthMs));
  const [to, setTo] = useState(formatDateTime(endMs));
  const [fromMs, toMs] = [parseDateTime(from), parseDateTime(to)];
  const isValid = fromMs !== undefined && toMs !== undefined && fromMs < toMs;
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (isValid) onRange({ lengthMs: toMs - fromMs, endMs: toMs });
  };
  return (
    <form class="from-to" onSubmit={submit}>
      <input aria-label="From" size={19} value={from} onInput={(event) => setFrom(event.currentTarget.value)} /> to{' '}
      <input aria-label="To" size={19} value={to} onInput={(event) => setTo(event.currentTarget.value)} />
      <button disabled={!isValid} title="Times as 2026-12-24 18:30:00; the first before the second">
        Show
      </button>
    </form>
  );
}

function ZoneButton() {
  const utc = useObservable(inUtc);
  return (
    <button class="plain small zone" title="The zone in which times are shown" onClick={() => inUtc.set(!utc)}>
      {utc ? 'UTC' : 'Local time'}
    </button>
  );
}
