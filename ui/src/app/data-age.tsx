import { useEffect, useState } from 'preact/hooks';
import { freshness } from '../api/freshness';
import { noResponse } from '../api/request';
import { Note } from '../components/note';
import { formatElapsed } from '../format/duration';
import { formatPercent } from '../format/number';
import { formatClock, formatDateTime } from '../format/time';
import { useObservable } from './observable';
import type { ServerHealth } from './server-health';

/** The age of the oldest data on the page. */
export function DataAge() {
  const { oldestMs } = useObservable(freshness);
  const [, setNow] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  if (!oldestMs) return null;
  const seconds = Math.floor((Date.now() - oldestMs) / 1000);
  return (
    <span class="data-age" title={formatDateTime(oldestMs)}>
      Updated {seconds < 10 ? `${Math.max(0, seconds)} s` : formatElapsed(seconds * 1000)} ago
    </span>
  );
}

/** Says that the data is old, and why. */
export function StaleBanner({ health }: { health: ServerHealth }) {
  const { oldestMs, stale, isOld, isWaiting } = useObservable(freshness);
  const reason = describeHealth(health) ?? (stale && (stale.error ?? noResponse()).message);
  if (!reason && isOld) {
    return (
      <div class="banner floating">
        <Note>
          <OldData sinceMs={oldestMs!} />
          It is slow to load, so it is refreshed less often.
        </Note>
      </div>
    );
  }
  if (!reason && !isWaiting) return null;
  const sinceMs = health.state === 'ready' ? stale?.receivedMs : oldestMs;
  return (
    <div class="banner">
      <Note tone={sinceMs ? 'warn' : 'wait'}>
        {sinceMs && <OldData sinceMs={sinceMs} />}
        {sinceMs ? 'It retries by itself. ' : ''}
        <bdi>{reason ?? 'Narthex has not responded yet.'}</bdi>
      </Note>
    </div>
  );
}

function OldData({ sinceMs }: { sinceMs: number }) {
  return <b>This page shows old data, from {formatClock(sinceMs)}. </b>;
}

function describeHealth({ state, replayed }: ServerHealth): string | undefined {
  if (state === 'ready') return undefined;
  if (state === 'unreachable') return noResponse().message;
  return `Narthex is starting${replayed === undefined ? '' : `: ${formatPercent(replayed)} of its log is read`}.`;
}
