import { Headline } from '../components/headline';
import { formatElapsed } from '../format/duration';
import { formatCount } from '../format/number';
import { formatDateTime } from '../format/time';
import {
  activeSinceMs,
  countAlerts,
  isBroken,
  isUnevaluated,
  readsNothing,
  withAlerts,
  type Rule,
} from './rules-response';

interface AlertsHeadlineProps {
  rules: Rule[];
  mayBeBlind: boolean;
  onShow: (view: 'broken' | 'empty') => void;
}

/** How many alerts are firing, and the rules that could not fire. */
export function AlertsHeadline({ rules, mayBeBlind, onShow }: AlertsHeadlineProps) {
  const firing = withAlerts(rules, ({ state }) => state === 'firing');
  const brokenCount = rules.filter(isBroken).length;
  const emptyCount = rules.filter(readsNothing).length;
  const alertCount = countAlerts(firing, 'firing');
  const unevaluatedCount = rules.filter(isUnevaluated).length;
  const oldestMs = Math.min(...firing.map(activeSinceMs));
  const more = (
    <>
      {firing.length > 0 &&
        `The oldest since ${formatDateTime(oldestMs)}, ${formatElapsed(Date.now() - oldestMs)} ago. `}
      {brokenCount > 0 && (
        <button class="link" onClick={() => onShow('broken')}>
          {formatCount(brokenCount, 'rule')} cannot be evaluated, and cannot fire.
        </button>
      )}{' '}
      {emptyCount > 0 && (
        <button class="link" onClick={() => onShow('empty')}>
          {formatCount(emptyCount, 'rule finds', 'rules find')} no series now.
        </button>
      )}
    </>
  );
  if (firing.length) {
    return (
      <Headline tone="bad" more={more}>
        {formatCount(alertCount, 'alert is', 'alerts are')} firing.
      </Headline>
    );
  }
  if (mayBeBlind) {
    return (
      <Headline tone="warn" more={brokenCount + emptyCount > 0 && more}>
        No alert is known to fire, but Narthex may not see all.
      </Headline>
    );
  }
  return (
    <Headline
      tone={brokenCount ? 'warn' : unevaluatedCount ? 'wait' : 'ok'}
      more={brokenCount + emptyCount > 0 && more}
    >
      No alert is firing.{' '}
      {unevaluatedCount
        ? `${formatCount(unevaluatedCount, 'rule has', 'rules have')} not run yet.`
        : `${formatCount(rules.length, 'rule is', 'rules are')} evaluated.`}
    </Headline>
  );
}
