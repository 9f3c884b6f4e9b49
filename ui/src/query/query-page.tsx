import { useEffect, useMemo, useRef, useState } from 'preact/hooks';
import { address, navigate, replaceAddress, searchOf, useSearch } from '../app/address';
import { isTyping } from '../app/keyboard';
import { useObservable } from '../app/observable';
import { serverReturns } from '../app/server-health';
import { ChangesPage } from '../changes/changes-page';
import { Icon } from '../components/icon';
import { rangeOfFirings, useFirings } from './alert/firings';
import { useDefaultLength } from './default-length';
import { isAlertLink, newPanel, readQueryState, writeQueryState, type Panel, type QueryState } from './panel-address';
import { PanelView } from './panel-view';
import { Start } from './start/start';
import { TimeBar } from './time-bar';
import { narrow, shift, widen, type TimeRange } from './time-range';

export function QueryPage() {
  return useSearch().get('changes') ? <ChangesPage /> : <Panels />;
}

const FOR_ONE_EXPRESSION: Partial<Panel> = {
  filter: '',
  sort: undefined,
  selected: [],
  hidesOthers: false,
  showsFirings: false,
};

/** Expressions, each with its graph and its table. The address holds all that a link should bring back. */
function Panels() {
  const search = searchOf(useObservable(address));
  const defaultLengthMs = useDefaultLength();
  const state = useMemo(() => readQueryState(search, defaultLengthMs), [search, defaultLengthMs]);
  const { panels, range, refreshSeconds } = state;
  const [runs, setRuns] = useState(0);
  const returns = useObservable(serverReturns);
  const runAgain = () => setRuns((count) => count + 1);
  const change = (changes: Partial<QueryState>) => navigate(writeQueryState({ ...state, ...changes }));
  const changeRange = (range: TimeRange) => change({ range });
  const keys = useStableKeys(state.panels.length);
  useRefresh(refreshSeconds, runAgain);
  useTimeShortcuts(state.range, changeRange);

  const firings = useFirings(panels[0].showsFirings ? panels[0].expression : undefined, runs + returns);
  const awaitsRange = isAlertLink(search);
  useEffect(() => {
    if (awaitsRange && firings) replaceAddress(writeQueryState({ ...state, range: rangeOfFirings(firings) ?? range }));
  }, [awaitsRange, firings]);
  if (awaitsRange) return <div class="blank" />;

  const changePanel = (index: number, changes: Partial<Panel>) => {
    const isOtherExpression = 'expression' in changes;
    const panel = { ...panels[index], ...(isOtherExpression && FOR_ONE_EXPRESSION), ...changes };
    // The letters of a filter are no steps of the history.
    ('filter' in changes ? replaceAddress : navigate)(writeQueryState({ ...state, panels: panels.with(index, panel) }));
  };
  const removePanel = (index: number) => {
    keys.remove(index);
    change({ panels: panels.toSpliced(index, 1) });
  };
  const isStart = panels.length === 1 && !panels[0].expression;

  return (
    <>
      <h1 class="unseen">Query</h1>
      <TimeBar
        range={range}
        onRange={changeRange}
        refreshSeconds={refreshSeconds}
        onRefresh={(refreshSeconds) => change({ refreshSeconds })}
      />
      {panels.map((panel, index) => (
        <PanelView
          key={keys.list[index]}
          panel={panel}
          range={range}
          firings={index === 0 ? firings : undefined}
          run={runs + returns}
          takesFocus={index === panels.length - 1 && !panel.expression}
          onPanel={(changes) => changePanel(index, changes)}
          onRange={changeRange}
          onRunAgain={runAgain}
          // The address gets the range, because a change of the default would start the query again.
          onStop={() => replaceAddress(writeQueryState(state))}
          onRemove={panels.length > 1 ? () => removePanel(index) : undefined}
        />
      ))}
      {isStart ? (
        <Start
          onAsk={(expression, endMs = range.endMs) =>
            change({ panels: [{ ...panels[0], expression }], range: { ...range, endMs } })
          }
        />
      ) : (
        <button class="add" onClick={() => change({ panels: [...panels, newPanel()] })}>
          <Icon name="plus" />
          Add an expression
        </button>
      )}
    </>
  );
}

/** Keys that stay with their panels when one before them is removed. */
function useStableKeys(count: number) {
  const next = useRef(0);
  const list = useRef<number[]>([]);
  while (list.current.length < count) list.current.push(next.current++);
  list.current.length = count;
  return { list: list.current, remove: (index: number) => list.current.splice(index, 1) };
}

function useRefresh(seconds: number, run: () => void): void {
  useEffect(() => {
    if (!seconds) return;
    const timer = setInterval(() => document.hidden || run(), seconds * 1000);
    return () => clearInterval(timer);
  }, [seconds]);
}

function useTimeShortcuts(range: TimeRange, onRange: (range: TimeRange) => void): void {
  useEffect(() => {
    const actions: Record<string, () => TimeRange> = {
      '[': () => shift(range, -1),
      ']': () => shift(range, 1),
      '-': () => narrow(range),
      '+': () => widen(range),
      '=': () => widen(range),
    };
    const handle = (event: KeyboardEvent) => {
      const action = isTyping(event) ? undefined : actions[event.key];
      if (action) onRange(action());
    };
    document.addEventListener('keydown', handle);
    return () => document.removeEventListener('keydown', handle);
  });
}
