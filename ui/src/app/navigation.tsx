import { Icon } from '../components/icon';
import { watchWidth } from '../components/narrow-screen';
import type { Tone } from '../components/state';
import { seriousOf, TONES, type Problem } from '../problems/problems';
import { link } from './address';
import { AREAS, type AreaId } from './areas';
import { badgeCounts } from './badge-counts';
import { DataAge } from './data-age';
import { useObservable } from './observable';
import type { ServerHealth } from './server-health';

interface Badge {
  count?: number | '?';
  tone: Tone;
  text: string;
}

/** The words of more than one badge would wrap the navigation. */
const isTight = watchWidth(1270);

function badgesOf(
  health: ServerHealth,
  counts: typeof badgeCounts.value,
  problems: Problem[] = [],
): Partial<Record<AreaId, Badge>> {
  const badges: Partial<Record<AreaId, Badge>> = {
    targets: { count: counts.targets, tone: 'bad', text: 'down' },
    senders: { count: counts.senders, tone: 'bad', text: 'overdue' },
    alerts: { count: counts.alerts, tone: 'bad', text: 'firing' },
  };
  const serious = seriousOf(problems);
  const notices = problems.length - serious.length;
  badges.status = { count: notices, tone: 'none', text: notices === 1 ? 'notice' : 'notices' };
  if (serious.length) {
    const text = serious.length === 1 ? 'problem' : 'problems';
    badges[health.isCluster ? 'cluster' : 'status'] = { count: serious.length, tone: TONES[serious[0].severity], text };
  }
  return badges;
}

interface NavigationProps {
  current: AreaId;
  health: ServerHealth;
  problems: Problem[] | undefined;
  isOperator: boolean;
  onHelp: () => void;
}

/** At the top; on phones at the bottom, within reach of a thumb. */
export function Navigation({ current, health, problems, isOperator, onHelp }: NavigationProps) {
  const badges = badgesOf(health, useObservable(badgeCounts), problems);
  const isCrowded = useObservable(isTight) && Object.values(badges).filter(({ count }) => count).length > 1;
  const areas = AREAS.filter(({ onEveryNode, scope }) =>
    isOperator ? onEveryNode || health.answersQueries : scope !== 'operators' && health.answersQueries,
  );
  return (
    <nav class="navigation" aria-label="Pages">
      <a class="brand" href={link(health.answersQueries ? 'query' : 'cluster')}>
        <svg viewBox="0 0 16 16" aria-hidden="true">
          <path d="M8 15V7M5 15l1-5M11 15l-1-5" />
          <circle cx="8" cy="4" r="2.6" />
        </svg>
        Narthex
      </a>
      {areas.map(({ id, icon, title }) => (
        <a key={id} href={link(id)} aria-current={id === current ? 'page' : undefined}>
          <Icon name={icon} />
          <span>{title}</span>
          <BadgeMark badge={badges[id]} isShort={isCrowded} />
        </a>
      ))}
      <span class="space" />
      <DataAge />
      <button class="plain help" aria-label="Keyboard shortcuts" title="Keyboard shortcuts (?)" onClick={onHelp}>
        ?
      </button>
    </nav>
  );
}

function BadgeMark({ badge, isShort }: { badge?: Badge; isShort: boolean }) {
  if (!badge?.count) return null;
  if (badge.count === '?')
    return (
      <b class="badge none" title={`It is not known how many are ${badge.text}`}>
        ?
      </b>
    );
  return (
    <b class={`badge ${badge.tone}`}>
      {badge.count}
      <span class={isShort ? 'unseen' : 'word'}> {badge.text}</span>
    </b>
  );
}
