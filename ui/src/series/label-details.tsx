import { queryVector, type CountedLabels } from '../api/instant';
import { useLoad } from '../api/use-api';
import { queryLink } from '../app/address';
import { Failure } from '../components/failure';
import { Rows, type Column } from '../components/rows';
import { labelName, quote } from '../format/labels';
import { formatInteger } from '../format/number';
import { seriesWithin } from './metric-statistics';

/** The query for the values of a label, each with its number of series. */
export function labelValuesLink(label: string, selector = `{${labelName(label)}!=""}`): string {
  return queryLink(`sort_desc(count by (${labelName(label)}) (${selector}))`, { tab: 'table' });
}

/** The metrics with the most series that have a label, or one value of it. */
export function LabelDetails({ label, value, lengthMs }: { label: string; value?: string; lengthMs: number }) {
  const selector = `{${labelName(label)}${value === undefined ? '!=""' : `=${quote(value)}`}}`;
  const query = `sort_desc(topk(10, count by (__name__) (${seriesWithin(selector, lengthMs)})))`;
  const { value: metrics, error } = useLoad(query, (signal) => queryVector(query, undefined, signal), {
    kind: 'costly',
  });
  return (
    <>
      <p>
        <a class="chip" href={value === undefined ? labelValuesLink(label) : queryLink(selector, { tab: 'table' })}>
          {value === undefined ? 'Query its values' : 'Query its series'}
        </a>
      </p>
      {metrics ? (
        <Rows name="Metrics with this label" rows={metrics} columns={COLUMNS} keyOf={({ labels }) => labels.__name__} />
      ) : error ? (
        <Failure error={error} subject="series counts" />
      ) : (
        <p class="hint">Counting …</p>
      )}
    </>
  );
}

const COLUMNS: Column<CountedLabels>[] = [
  {
    id: 'metric',
    head: 'metrics with this label',
    width: 'minmax(100px, 1fr)',
    cell: ({ labels }) => <bdi title={labels.__name__}>{labels.__name__}</bdi>,
  },
  { id: 'series', head: 'series', width: '80px', alignRight: true, cell: ({ value }) => formatInteger(value) },
];
