import { useEffect, useState } from 'preact/hooks';
import { queryVector, type CountedLabels } from '../api/instant';
import { Rows, type Column } from '../components/rows';
import { labelName } from '../format/labels';
import { formatInteger } from '../format/number';
import { seriesWithin } from './metric-statistics';

/** The metrics with the most series that have a label. */
export function LabelDetails({ label, lengthMs }: { label: string; lengthMs: number }) {
  const [metrics, setMetrics] = useState<CountedLabels[]>();
  const [failure, setFailure] = useState('');
  useEffect(() => {
    const abort = new AbortController();
    const query = `sort_desc(topk(10, count by (__name__) (${seriesWithin(`{${labelName(label)}!=""}`, lengthMs)})))`;
    queryVector(query, undefined, abort.signal).then(
      setMetrics,
      (error: Error) => abort.signal.aborted || setFailure(error.message),
    );
    return () => abort.abort();
  }, [label, lengthMs]);
  if (failure) return <p class="hint">Cannot count the series: {failure}</p>;
  if (!metrics) return <p class="hint">Counting …</p>;
  return (
    <Rows name="Metrics with this label" rows={metrics} columns={COLUMNS} keyOf={({ labels }) => labels.__name__} />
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
