import { useMemo } from 'preact/hooks';
import type { MetadataByMetric } from '../../api/metric-names';
import { useApi } from '../../api/use-api';
import { link, setParameter, useSearch } from '../../app/address';
import { Failure } from '../../components/failure';
import { FilterField } from '../../components/filter-field';
import { useNarrowScreen } from '../../components/narrow-screen';
import { Note } from '../../components/note';
import { Rows, type Column } from '../../components/rows';
import { textFilter } from '../../components/text-filter';
import { formatCount } from '../../format/number';
import { session } from '../../tenants/session';
import { readHistory } from '../editor/expression-history';
import { chooseFirstQuery, firstQueries, listMetrics, type Metric } from './metric-list';
import { suggestQuestions } from './questions';

interface StartProps {
  onAsk: (expression: string, endMs?: number) => void;
}

const HISTORY_SHOWN = 6;
const NO_METADATA: MetadataByMetric = {};

/** Before the first question: questions that this server can answer, earlier expressions, and all metrics. */
export function Start({ onAsk }: StartProps) {
  const { response: list, error } = useApi<string[]>('label/__name__/values', { kind: 'costly' });
  const metadata = useApi<MetadataByMetric>('metadata', { kind: 'costly' }).response?.data ?? NO_METADATA;
  if (!list) return error ? <Failure error={error} subject="metrics" /> : <div class="blank" />;
  const { data: names, warnings } = list;
  const notes = warnings.map((warning) => (
    <Note key={warning} tone="warn">
      <b>Metrics may be missing from this page:</b> {warning}
    </Note>
  ));
  if (!names.length && notes.length) return <>{notes}</>;
  if (!names.length) {
    return (
      <div class="empty">
        <h2>No samples yet</h2>
        <p>
          {session.value?.isDefault
            ? 'Narthex scrapes the targets in its configuration; the first samples arrive within one scrape interval.'
            : 'A tenant gets samples by remote write or OTLP, and from the scrape jobs that belong to it.'}{' '}
          <a href={link('targets')}>Show targets</a>
        </p>
      </div>
    );
  }
  const history = readHistory().slice(0, HISTORY_SHOWN);
  return (
    <>
      {notes}
      <section>
        <h2>Examples</h2>
        <ul class="questions">
          {suggestQuestions(names).map(({ text, expression }) => (
            <li key={expression}>
              <button onClick={() => onAsk(expression)}>
                <b>{text}</b>
                <code>{expression}</code>
              </button>
            </li>
          ))}
        </ul>
      </section>
      {history.length > 0 && (
        <section>
          <h2>Recent</h2>
          <ul class="questions">
            {history.map((expression) => (
              <li key={expression}>
                <button onClick={() => onAsk(expression)}>
                  <code>{expression}</code>
                </button>
              </li>
            ))}
          </ul>
        </section>
      )}
      <MetricTable names={names} metadata={metadata} onAsk={onAsk} />
    </>
  );
}

interface MetricTableProps extends StartProps {
  names: string[];
  metadata: MetadataByMetric;
}

function MetricTable({ names, metadata, onAsk }: MetricTableProps) {
  const filter = useSearch().get('search') ?? '';
  const isNarrow = useNarrowScreen();
  const metrics = useMemo(() => listMetrics(names, metadata), [names, metadata]);
  const shown = useMemo(() => {
    const matches = textFilter(filter);
    return metrics.filter(({ name, type, help }) =>
      matches([name, type, help], { __name__: name }, type ? { type } : {}),
    );
  }, [metrics, filter]);
  return (
    <section>
      <div class="title-bar">
        <h2>{formatCount(shown.length, 'metric')}</h2>
        <FilterField
          name="Filter by name, type or description"
          value={filter}
          onChange={(text) => setParameter('search', text)}
        />
      </div>
      <Rows
        name="Metrics"
        rows={shown}
        columns={isNarrow ? NARROW_COLUMNS : COLUMNS}
        keyOf={({ name }) => name}
        initialCount={50}
        unit="metrics"
        onActivate={(metric) => chooseFirstQuery(metric).then(({ expression, endMs }) => onAsk(expression, endMs))}
      />
      {!shown.length && <p class="hint">No metric matches “{filter}”.</p>}
    </section>
  );
}

const COLUMNS: Column<Metric>[] = [
  {
    id: 'name',
    head: 'name',
    width: 'minmax(200px, 5fr)',
    cell: ({ name }) => (
      <bdi class="accent" title={name}>
        {name}
      </bdi>
    ),
  },
  { id: 'type', head: 'type', width: '84px', cell: ({ type }) => <span class="quiet">{type}</span> },
  {
    id: 'query',
    head: 'query',
    width: '104px',
    cell: (metric) => <span class="quiet">{firstQueries(metric)[0].description}</span>,
  },
  {
    id: 'description',
    head: 'description',
    width: 'minmax(100px, 8fr)',
    cell: ({ help }) => <span title={help}>{help}</span>,
  },
];

const NARROW_COLUMNS: Column<Metric>[] = [
  {
    id: 'name',
    head: 'name',
    width: '1fr',
    cell: ({ name, help }) => (
      <span class="two-lines">
        <bdi class="accent">{name}</bdi>
        <small>{help}</small>
      </span>
    ),
  },
];
