import { useLoad } from '../api/use-api';
import { link, queryLink } from '../app/address';
import { Failure } from '../components/failure';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { ShareBar } from '../components/share-bar';
import { labelFilter } from '../components/text-filter';
import { formatDuration } from '../format/duration';
import { formatInteger, formatPercent } from '../format/number';
import { quote, seriesSelector } from '../format/labels';
import { labelValuesLink } from './label-details';
import { readMetricStatistics, type LabelEffect, type Source } from './metric-statistics';

/** Which labels make the series of a metric, what dropping them would save, and where the series come from. */
export function MetricDetails({ metric, lengthMs }: { metric: string; lengthMs: number }) {
  const isNarrow = useNarrowScreen();
  const load = (signal: AbortSignal) => readMetricStatistics(metric, lengthMs, signal);
  const { value: statistics, error } = useLoad([metric, lengthMs], load, { kind: 'costly' });
  if (!statistics && error) return <Failure error={error} subject="series counts" />;
  if (!statistics) return <p class="hint">Counting …</p>;
  const { seriesCount, activeCount, growth, labels, sources } = statistics;
  return (
    <>
      <p class="quiet">
        {formatInteger(seriesCount)} series within the last {formatDuration(lengthMs)}:{' '}
        {formatInteger(Math.max(0, seriesCount - activeCount))} ended, {formatInteger(activeCount)} active,{' '}
        {growth === 0
          ? 'as many as one hour ago.'
          : `${formatInteger(Math.abs(growth))} ${growth > 0 ? 'more' : 'fewer'} than one hour ago.`}{' '}
        <a class="chip" href={queryLink(`count({__name__=${quote(metric)}})`, { range_input: '1d' })}>
          Graph of the count
        </a>
      </p>
      <Rows
        name="Labels"
        rows={labels}
        columns={[labelColumn(metric), ...LABEL_COLUMNS, ...(isNarrow ? [] : [SHARE_BAR])]}
        keyOf={({ name }) => name}
      />
      {sources.length > 0 && (
        <>
          <h3>Targets with the most series</h3>
          <Rows
            name="Targets"
            rows={sources}
            columns={SOURCE_COLUMNS}
            keyOf={({ job, instance }) => `${job} ${instance}`}
          />
        </>
      )}
    </>
  );
}

function labelColumn(metric: string): Column<LabelEffect> {
  return {
    id: 'label',
    head: 'label',
    width: 'minmax(80px, 2fr)',
    cell: ({ name }) => (
      <a href={labelValuesLink(name, seriesSelector({ __name__: metric }))} title={`Query the values of ${name}`}>
        <bdi>{name}</bdi>
      </a>
    ),
  };
}

const LABEL_COLUMNS: Column<LabelEffect>[] = [
  {
    id: 'values',
    head: 'values',
    width: '56px',
    alignRight: true,
    cell: ({ valueCount }) => formatInteger(valueCount),
  },
  {
    id: 'without',
    head: 'series without it',
    width: '100px',
    alignRight: true,
    cell: ({ seriesWithout }) => formatInteger(seriesWithout),
  },
  {
    id: 'saves',
    head: 'saves',
    width: '52px',
    alignRight: true,
    cell: ({ share }) => formatPercent(share),
  },
];

const SHARE_BAR: Column<LabelEffect> = {
  id: 'bar',
  head: <span class="unseen">share</span>,
  width: 'minmax(20px, 3fr)',
  cell: ({ share }) => (
    <ShareBar
      parts={[
        { size: share, tone: share > 0.5 ? 'warn' : undefined },
        { size: 1 - share, tone: 'rest' },
      ]}
    />
  ),
};

const SOURCE_COLUMNS: Column<Source>[] = [
  { id: 'job', head: 'job', width: 'minmax(60px, 2fr)', cell: ({ job }) => <bdi>{job ?? '–'}</bdi> },
  {
    id: 'instance',
    head: 'instance',
    width: 'minmax(80px, 4fr)',
    cell: ({ instance }) =>
      instance ? (
        <a href={link('targets', { search: labelFilter({ instance }) })}>{instance}</a>
      ) : (
        <span class="quiet">none</span>
      ),
  },
  {
    id: 'series',
    head: 'series',
    width: '80px',
    alignRight: true,
    cell: ({ seriesCount }) => formatInteger(seriesCount),
  },
];
