import { useState } from 'preact/hooks';
import type { Labels } from '../../api/types';
import { useApi } from '../../api/use-api';
import { CopyButton } from '../../components/copy-button';
import { Failure } from '../../components/failure';
import { LabelList } from '../../components/label-list';
import { formatInteger, formatValue, parseValue } from '../../format/number';
import { formatClock } from '../../format/time';

interface Exemplar {
  labels: Labels;
  value: string;
  timestamp: number;
}

interface ExemplarsProps {
  expression: string;
  /** Seconds since 1970. */
  start: number;
  end: number;
}

/** Below the graph, since their values are not on its scale. */
export function Exemplars({ expression, start, end }: ExemplarsProps) {
  const params = { query: expression, start, end };
  const { value, previous, error } = useApi<{ exemplars: Exemplar[] }[]>('query_exemplars', { params, kind: 'once' });
  const [chosen, setOpen] = useState<Exemplar>();
  if (error) return <Failure error={error} subject="exemplars" />;
  const exemplars = (value ?? previous)?.data.flatMap((series) => series.exemplars);
  if (!exemplars) return null;
  const open = exemplars.find((exemplar) => exemplar === chosen);
  if (!exemplars.length) return <p class="hint">The series of this expression have no exemplars in this time.</p>;
  const values = exemplars.map(({ value }) => parseValue(value)).sort((a, b) => a - b);
  return (
    <div class="exemplars">
      <p>
        <b>Exemplars</b>{' '}
        <span class="quiet">
          the slowest of each moment, of {formatInteger(exemplars.length)} between {formatValue(values[0])} and{' '}
          {formatValue(values.at(-1))}; log scale
        </span>
      </p>
      <div class="strip">
        {placeSlowest(exemplars, start, end).map(({ exemplar, x, y }) => (
          <button
            key={`${exemplar.timestamp} ${exemplar.value}`}
            class={exemplar === open ? 'open' : undefined}
            style={{ left: `${100 * x}%`, bottom: `${8 + 76 * y}%` }}
            aria-label={`${formatValue(parseValue(exemplar.value))} at ${formatClock(exemplar.timestamp * 1000)}`}
            onClick={() => setOpen(exemplar === open ? undefined : exemplar)}
          />
        ))}
      </div>
      {open && (
        <p>
          <b>{formatValue(parseValue(open.value))}</b> at {formatClock(open.timestamp * 1000)}{' '}
          <LabelList labels={open.labels} /> <CopyButton text={() => Object.values(open.labels).join(' ')} />
        </p>
      )}
    </div>
  );
}

interface PlacedExemplar {
  exemplar: Exemplar;
  /** Between 0 and 1. */
  x: number;
  y: number;
}

const PLACES = 80;

/** Thousands would be a carpet; the slowest of each moment is the one that people look for. */
function placeSlowest(exemplars: Exemplar[], start: number, end: number): PlacedExemplar[] {
  const slowest = new Map<number, Exemplar>();
  for (const exemplar of exemplars) {
    const place = Math.round((PLACES * (exemplar.timestamp - start)) / (end - start));
    const other = slowest.get(place);
    if (!other || parseValue(other.value) < parseValue(exemplar.value)) slowest.set(place, exemplar);
  }
  const shown = [...slowest.values()];
  const heights = shown.map(({ value }) => Math.log(Math.max(1e-9, parseValue(value))));
  const low = Math.min(...heights);
  const extent = Math.max(...heights) - low || 1;
  return shown.map((exemplar, index) => ({
    exemplar,
    x: (exemplar.timestamp - start) / (end - start),
    y: (heights[index] - low) / extent,
  }));
}
