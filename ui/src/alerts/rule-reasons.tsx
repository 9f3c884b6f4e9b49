import { useState } from 'preact/hooks';
import { navigate, queryLink } from '../app/address';
import { Ago } from '../components/ago';
import { Note } from '../components/note';
import { formatDateTime } from '../format/time';
import { AskedReasons, Reasons, type FixHandlers } from '../query/empty/empty';
import { newPanel, writeQueryState } from '../query/panel-address';
import { DEFAULT_LENGTH_MS } from '../query/time-range';
import { emptySelectorsOf, readsNothing, type Rule } from './rules-response';

/** The selectors of a rule that match no series, and why the rule has no results. */
export function RuleReasons({ rule }: { rule: Rule }) {
  const { query, diagnosis } = rule;
  const [nowMs] = useState(Date.now);
  const handlers: FixHandlers = {
    onAsk: (expression) => navigate(queryLink(expression)),
    onEnd: (endMs) => {
      const range = { lengthMs: DEFAULT_LENGTH_MS, endMs };
      navigate(writeQueryState({ panels: [newPanel(query)], range, refreshSeconds: 0 }));
    },
  };
  return (
    <>
      {emptySelectorsOf(rule).map(({ selector, since, hasMatched }) => (
        <Note key={selector} tone={hasMatched ? 'warn' : 'none'}>
          <code>{selector}</code>{' '}
          {hasMatched ? 'used to match series, and has matched none' : 'has matched no series, at least'} since{' '}
          {formatDateTime(Date.parse(since))}.
        </Note>
      ))}
      {diagnosis && diagnosis.reasons.length > 0 && (
        <>
          <h3>
            Why it had no results <Ago ms={Date.parse(diagnosis.at)} />
          </h3>
          <Reasons reasons={diagnosis.reasons} {...handlers} />
        </>
      )}
      {/* The ruler diagnoses a rule only once an hour. */}
      {!diagnosis && readsNothing(rule) && <AskedReasons expression={query} timeMs={nowMs} {...handlers} />}
    </>
  );
}
