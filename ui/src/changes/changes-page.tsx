import { useMemo, useState } from 'preact/hooks';
import type { ApiError } from '../api/request';
import type { Labels, Sample } from '../api/types';
import { useApi } from '../api/use-api';
import { navigate, useSearch, withOwnTenants } from '../app/address';
import { Failure } from '../components/failure';
import { LabelList } from '../components/label-list';
import { Note } from '../components/note';
import { labelName, quote } from '../format/labels';
import { formatCount, formatInteger } from '../format/number';
import { formatClock } from '../format/time';
import { newPanel, readRange, writeQueryState } from '../query/panel-address';
import { parseSyntaxError, readableWarning, SyntaxProblem } from '../query/problem';
import { TimeBar } from '../query/time-bar';
import { describeLength, endSecondsOf } from '../query/time-range';
import { changesLink } from './changes-link';
import { Sparkline } from './sparkline';

/** A row of `/api/v1/changes`. */
interface Change {
  metric: string;
  text: string;
  /** Of the most changed series. */
  labels: Labels;
  /** How many series of the metric have changed. */
  series: number;
  /** Seconds since 1970 of the first unusual step. */
  at: number;
  expression: string;
  values: Sample[];
  /** Some of the metrics that have the same curve. */
  related: string[];
  relatedCount: number;
}

const DEFAULT_LENGTH_MS = 15 * 60e3;
/** The server compares the range with this many of its lengths before it. */
const BASELINE_LENGTHS = 4;

/** What was unusual in a range, among the series of one selector. */
export function ChangesPage() {
  const search = useSearch();
  const selector = search.get('changes')!;
  const range = readRange(search, DEFAULT_LENGTH_MS);
  const [runs, setRuns] = useState(0);
  const end = useMemo(() => endSecondsOf(range), [selector, range.lengthMs, range.endMs, runs]);
  const start = end - range.lengthMs / 1000;
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    const next = (event.target as HTMLFormElement).querySelector('input')!.value.trim();
    if (next === selector) setRuns(runs + 1);
    else if (next) navigate(changesLink(next, range));
  };
  return (
    <>
      <TimeBar range={range} onRange={(next) => navigate(changesLink(selector, next))} />
      <h1 class="changes-title">What changed?</h1>
      <form class="tools" onSubmit={submit}>
        <input
          key={selector}
          class="filter"
          aria-label="Selector"
          spellcheck={false}
          required
          defaultValue={selector}
        />
        <button>Compare</button>
      </form>
      <Changes key={`${selector} ${start} ${end} ${runs}`} selector={selector} start={start} end={end} />
    </>
  );
}

interface ChangesProps {
  selector: string;
  /** Seconds since 1970. */
  start: number;
  end: number;
}

function Changes(props: ChangesProps) {
  const { selector, start, end } = props;
  const { response, error } = useApi<Change[]>('changes', {
    params: { 'match[]': selector, start, end },
    kind: 'once',
  });
  if (error?.message.startsWith(INVALID_SELECTOR)) return <InvalidSelector selector={selector} error={error} />;
  if (!response) return error ? <Failure error={error} subject="list of changes" /> : <p class="hint">Reading…</p>;
  const { data: changes, warnings } = response;
  const baseline = describeLength(BASELINE_LENGTHS * (end - start) * 1000);
  return (
    <>
      {warnings.map((warning) => (
        <Note key={warning} tone="warn">
          {readableWarning(warning)}
        </Note>
      ))}
      {changes.length ? (
        <p class="hint" role="status">
          The shaded range is compared with the {baseline} before it. The most unusual metric comes first.
        </p>
      ) : (
        <NoChange {...props} baseline={baseline} />
      )}
      <ol class="changes">
        {changes.map((change) => (
          <ChangeRow key={change.metric} change={change} {...props} />
        ))}
      </ol>
    </>
  );
}

const INVALID_SELECTOR = 'invalid parameter "match[]": ';

function InvalidSelector({ selector, error }: { selector: string; error: ApiError }) {
  const found = parseSyntaxError(error, selector);
  return (
    <Note tone="bad">
      <p>
        This needs a series selector, such as <code>{'{job="node"}'}</code>.
      </p>
      {found ? <SyntaxProblem found={found} expression={selector} /> : error.message.slice(INVALID_SELECTOR.length)}
    </Note>
  );
}

/** No change is good news only if there were series to compare. */
function NoChange({ selector, start, end, baseline }: ChangesProps & { baseline: string }) {
  const params = { 'match[]': selector, start: start - BASELINE_LENGTHS * (end - start), end, limit: 1 };
  const { response, error } = useApi<Labels[]>('series', { params, kind: 'once' });
  if (!response) return error ? <Failure error={error} subject="series" /> : <p class="hint">Reading…</p>;
  if (!response.data.length) return <Note tone="warn">No series matches this selector in this time.</Note>;
  return (
    <p class="hint" role="status">
      No unusual change was found, compared with the {baseline} before this range.
    </p>
  );
}

function ChangeRow({ change, selector, start, end }: ChangesProps & { change: Change }) {
  const { text, labels, series, at, expression, values, related, relatedCount } = change;
  const from = Math.min(start - BASELINE_LENGTHS * (end - start), values[0]?.[0] ?? start);
  const range = { lengthMs: (end - from) * 1000, endMs: end * 1000 };
  const graph = writeQueryState({ panels: [newPanel(expression)], range, refreshSeconds: 0 });
  const selected = Object.keys(labels).filter((name) => selector.includes(`${labelName(name)}=${quote(labels[name])}`));
  return (
    <li>
      <Sparkline values={values} from={from} start={start} end={end} />
      <div>
        <a href={withOwnTenants(graph)}>
          <bdi>{text}</bdi>
        </a>
        <p class="small">
          First seen at {formatClock(at * 1000)}
          {series > 1 && `, in ${formatInteger(series)} series, such as`} <LabelList labels={labels} hide={selected} />
        </p>
        {relatedCount > 0 && (
          <details class="small">
            <summary>{formatCount(relatedCount, 'other metric')} changed alike</summary>
            {related.join(', ')}
            {relatedCount > related.length && ' …'}
          </details>
        )}
      </div>
    </li>
  );
}
