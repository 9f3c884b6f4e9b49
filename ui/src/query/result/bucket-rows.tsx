import type { Histogram } from '../../api/types';
import { Rows, type Column } from '../../components/rows';
import { ShareBar } from '../../components/share-bar';
import { formatValue, parseValue } from '../../format/number';

type Bucket = NonNullable<Histogram['buckets']>[number];

/** By the API's number for which bounds belong to a bucket. */
const BRACKETS = ['(]', '[)', '()', '[]'];

/** The buckets of a native histogram. */
export function BucketRows({ histogram: { buckets = [] } }: { histogram: Histogram }) {
  const most = Math.max(...buckets.map(([, , , count]) => parseValue(count)));
  const columns: Column<Bucket>[] = [
    {
      id: 'bucket',
      head: 'bucket',
      width: 'minmax(100px, 180px)',
      cell: ([rule, lower, upper]) => (
        <span title={`${lower} to ${upper}`}>
          {BRACKETS[rule][0]}
          {formatValue(parseValue(lower))}, {formatValue(parseValue(upper))}
          {BRACKETS[rule][1]}
        </span>
      ),
    },
    { id: 'count', head: 'count', width: 'minmax(60px, 170px)', alignRight: true, cell: ([, , , count]) => count },
    {
      id: 'bar',
      head: <span class="unseen">share</span>,
      width: 'minmax(20px, 1fr)',
      cell: ([, , , count]) => (
        <ShareBar parts={[{ size: parseValue(count) }, { size: most - parseValue(count), tone: 'rest' }]} />
      ),
    },
  ];
  return (
    <Rows
      name="Buckets"
      rows={buckets}
      columns={columns}
      keyOf={([, lower, upper]) => `${lower} ${upper}`}
      initialCount={30}
      unit="buckets"
    />
  );
}
