import { ShareBar } from '../components/share-bar';
import { formatCount, formatPercent } from '../format/number';
import type { RoleLoad } from './cluster-status';

const LIMITS: Record<string, string> = {
  series: 'memory for series',
  cpu: 'CPU',
  queries: 'places for queries',
  rules: 'time for rules',
  scrapes: 'time for scrapes',
};

/** Where NarthexSeriesNearLimit begins. */
const SHARE_HIGH = 0.7;

/** How full each role is, and what to add. */
export function LoadList({ roles }: { roles: RoleLoad[] }) {
  return (
    <>
      <h2>Utilisation</h2>
      <ul class="load-list" aria-label="Utilisation">
        {roles.map(({ role, nodes, node, limit, share, advice }) => (
          <li key={role}>
            <b>{formatCount(nodes, role === 'all' ? 'node' : role)}</b>
            <LoadBar share={share} isHigh={!!advice} />
            <span class="quiet">
              {LIMITS[limit] ?? limit} of {node}
            </span>
            {advice && <b>{advice}</b>}
          </li>
        ))}
      </ul>
    </>
  );
}

/** The used share of a group's memory for series. */
export function SeriesBar({ share }: { share?: number | null }) {
  return share == null ? null : <LoadBar share={share} isHigh={share >= SHARE_HIGH} />;
}

function LoadBar({ share, isHigh }: { share: number; isHigh: boolean }) {
  const parts = [
    { size: share, tone: isHigh ? ('warn' as const) : undefined },
    { size: Math.max(0, 1 - share), tone: 'rest' as const },
  ];
  return (
    <span class="load-bar">
      <ShareBar parts={parts} />
      {formatPercent(share)}
    </span>
  );
}
