import { useState } from 'preact/hooks';
import { navigate, queryLink } from '../app/address';
import { Note } from '../components/note';
import { formatDateTime } from '../format/time';
import { Reasons } from '../query/empty/empty';
import { writeQueryState, newPanel } from '../query/panel-address';
import { DEFAULT_LENGTH_MS } from '../query/time-range';
import { emptySelectorsOf, type Rule } from './rules-response';

/** Each takes a few queries to explain. */
const EXPLAINED_MAX = 5;

/** The selectors of a rule that match no series, each with the reason and what may have been meant. */
export function EmptySelectors({ rule }: { rule: Rule }) {
  const [nowMs] = useState(Date.now);
  const showAt = (selector: string, endMs: number) => {
    const range = { lengthMs: DEFAULT_LENGTH_MS, endMs };
    navigate(writeQueryState({ panels: [newPanel(selector)], range, refreshSeconds: 0 }));
  };
  return (
    <>
      {emptySelectorsOf(rule).map(({ selector, since, hasMatched }, index) => (
        <Note key={selector} tone={hasMatched ? 'warn' : 'none'}>
          <code>{selector}</code>{' '}
          {hasMatched ? 'used to match series, and has matched none' : 'has matched no series, at least'} since{' '}
          {formatDateTime(Date.parse(since))}.
          {index < EXPLAINED_MAX && (
            <Reasons
              expression={selector}
              timeMs={nowMs}
              onAsk={(expression) => navigate(queryLink(expression))}
              onEnd={(endMs) => showAt(selector, endMs)}
            />
          )}
        </Note>
      ))}
    </>
  );
}
