import type { RangeSeries } from '../api/types';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { seriesSelector } from '../format/labels';
import { formatInteger } from '../format/number';
import { formatClock } from '../format/time';
import { enclose } from '../promql/enclose';
import type { OtherData } from './answer/answer';

interface OtherResultProps {
  data: OtherData;
  expression: string;
  onAsk: (expression: string) => void;
}

const FUNCTIONS = ['rate', 'avg_over_time', 'max_over_time'];

/** Results that cannot be drawn: a number, a text, or samples over a time. */
export function OtherResult({ data, expression, onAsk }: OtherResultProps) {
  if (data.resultType !== 'matrix') {
    return (
      <p class="single-value">
        <bdi>{data.result[1]}</bdi>
      </p>
    );
  }
  return (
    <>
      <Note>
        This expression returns samples over a time, which cannot be drawn. A function makes one value of them:{' '}
        {FUNCTIONS.map((name) => (
          <button key={name} class="chip" onClick={() => onAsk(name + enclose(expression))}>
            {name}(…)
          </button>
        ))}
      </Note>
      <Rows
        name="Samples"
        rows={data.result}
        columns={COLUMNS}
        keyOf={({ metric }) => JSON.stringify(metric)}
        initialCount={50}
        unit="series"
        detail={(series) => <Samples series={series} />}
      />
    </>
  );
}

const COLUMNS: Column<RangeSeries>[] = [
  {
    id: 'series',
    head: 'series',
    width: 'minmax(100px, 3fr)',
    cell: ({ metric }) => <bdi title={seriesSelector(metric)}>{seriesSelector(metric)}</bdi>,
  },
  {
    id: 'samples',
    head: 'samples',
    width: '80px',
    alignRight: true,
    cell: ({ values = [], histograms = [] }) => formatInteger(values.length + histograms.length),
  },
  {
    id: 'newest',
    head: 'newest',
    width: 'minmax(120px, 1fr)',
    alignRight: true,
    cell: ({ values }) => {
      const newest = values?.at(-1);
      return newest ? `${newest[1]} at ${formatClock(newest[0] * 1000)}` : 'histogram';
    },
  },
];

const SAMPLES_MAX = 1000;

function Samples({ series: { values = [], histograms = [] } }: { series: RangeSeries }) {
  const lines = [
    ...values.map(([time, value]) => `${formatClock(time * 1000)}  ${value}`),
    ...histograms.map(([time, { count, sum }]) => `${formatClock(time * 1000)}  count ${count}, sum ${sum}`),
  ];
  return <pre>{lines.slice(-SAMPLES_MAX).join('\n')}</pre>;
}
