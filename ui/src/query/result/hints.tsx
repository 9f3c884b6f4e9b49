// One line each on what a graph shows and what it leaves out.
import type { Sort } from '../../components/rows';
import { formatDuration } from '../../format/duration';
import { formatCount, formatInteger } from '../../format/number';
import type { Answer } from '../answer/answer';
import type { ChartContent } from '../chart/drawing';
import { BY_OUTLIERS } from './row-order';

export function LimitHint({ limit, onExact }: { limit: NonNullable<Answer['limit']>; onExact: () => void }) {
  const { seriesWithin } = limit;
  const count = seriesWithin ? formatCount(seriesWithin, 'series', 'series') : 'No series';
  return (
    <p class="hint">
      The whole curve, with the limit as a line. {count} {seriesWithin > 1 ? 'meet' : 'meets'} the condition at the end.{' '}
      <button class="link" onClick={onExact}>
        Show exact result
      </button>
    </p>
  );
}

const AGO = { '1h': 'one hour earlier', '1d': 'one day earlier', '1w': 'one week earlier' };

export function ComparisonHint({ earlier }: { earlier: NonNullable<Answer['earlier']> }) {
  const hasData = earlier.data.metrics.length > 0;
  return <p class="hint">{hasData ? `Thin lines: ${AGO[earlier.ago]}.` : `There is no data ${AGO[earlier.ago]}.`}</p>;
}

/** What the kind of the graph does to the values. */
export function ScaleHint({ content: { kind, yAxis, data } }: { content: ChartContent }) {
  if (kind === 'heatmap' && data.buckets && data.metrics.length > 1) {
    return <p class="hint">The heatmap adds up the buckets of all {formatInteger(data.metrics.length)} series.</p>;
  }
  if (kind !== 'heatmap' && data.buckets) return <p class="hint">A native histogram is drawn as its count.</p>;
  if (kind !== 'lines' || yAxis !== 'log') return null;
  return <p class="hint">Logarithmic scale: values of zero and below are left out.</p>;
}

export function ExcursionHint({ answer: { excursions, limit }, content }: { answer: Answer; content: ChartContent }) {
  if (!excursions || content.kind === 'stack') return null;
  const { hasFailed, resolutionSeconds } = excursions;
  if (hasFailed) return <p class="hint">The search between the steps has failed, so short events may be missing.</p>;
  const when = resolutionSeconds
    ? `within it, checked every ${formatDuration(resolutionSeconds * 1000)}`
    : 'at any time within it';
  if (limit) return <p class="hint">A step shows the value that met the condition, if one did {when}.</p>;
  return (
    <p class="hint">
      A step is {content.kind === 'states' ? 'red' : '0'} if the value was 0 {when}.
    </p>
  );
}

export function StackHint({ content: { rows, lines } }: { content: ChartContent }) {
  const others = rows.length - lines.length;
  if (others <= 0) return null;
  return (
    <p class="hint">
      Coloured: the {lines.length} largest series. Grey: the sum of the other {formatInteger(others)}.
    </p>
  );
}

interface CrowdHintProps {
  content: ChartContent;
  hasSelection: boolean;
  sort: Sort;
  onSort: (sort: Sort) => void;
}

export function CrowdHint({ content: { rows, lines }, hasSelection, sort, onSort }: CrowdHintProps) {
  if (rows.length <= lines.length) return null;
  const showsOutliers = sort.by === BY_OUTLIERS.by;
  const coloured = hasSelection
    ? 'the selected series'
    : showsOutliers
      ? `the ${lines.length} series furthest from the median`
      : `the first ${lines.length} rows of the table`;
  return (
    <p class="hint">
      Coloured: {coloured}. Grey: all {formatInteger(rows.length)}, stronger where there are more.{' '}
      {!hasSelection && (
        <button class="link" onClick={() => onSort(showsOutliers ? { by: 'last', descending: true } : BY_OUTLIERS)}>
          {showsOutliers ? 'Highest first' : 'Find outliers'}
        </button>
      )}
    </p>
  );
}
