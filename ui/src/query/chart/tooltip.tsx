import type uPlot from 'uplot';
import { formatValue } from '../../format/number';
import { formatClock } from '../../format/time';
import type { Heatmap } from '../answer/heatmap';
import type { ChartContent } from './drawing';
import type { Pointer } from './plot';

interface TooltipProps {
  content: ChartContent;
  pointer: Pointer;
  plot: uPlot;
}

export function Tooltip({ content, pointer, plot }: TooltipProps) {
  const { data, heatmap, kind } = content;
  const { left, top, column, row } = pointer;
  const format = (value = NaN) => formatValue(Number.isNaN(value) ? undefined : value, content.digitsOf(row!));
  const isRightHalf = left > plot.width / 2;
  return (
    <div
      class={isRightHalf ? 'tooltip left' : 'tooltip'}
      style={{ left: `${left}px`, top: `${Math.max(4, top - 20)}px` }}
    >
      <time>{formatClock((data.start + column * data.stepSeconds) * 1000)}</time>
      {kind === 'heatmap' && <Cell heatmap={heatmap!} column={column} row={Math.floor(plot.posToVal(top, 'y'))} />}
      {row !== undefined && (
        <>
          <b>{format(data.values[row * data.steps + column])}</b>
          {content.earlier && <small>{format(earlierValue(content, row, column))} before</small>}
          <bdi>{content.nameOf(row)}</bdi>
        </>
      )}
    </div>
  );
}

function Cell({ heatmap, column, row }: { heatmap: Heatmap; column: number; row: number }) {
  const { bounds, cells, steps } = heatmap;
  return (
    <>
      <b>{formatValue(cells[row * steps + column] || 0)}</b>
      <span>
        between {formatValue(bounds[row])} and {formatValue(bounds[row + 1])}
      </span>
    </>
  );
}

function earlierValue({ data, earlier }: ChartContent, row: number, column: number): number | undefined {
  const key = JSON.stringify(data.metrics[row]);
  const match = earlier!.metrics.findIndex((metric) => JSON.stringify(metric) === key);
  return match < 0 ? undefined : earlier!.values[match * earlier!.steps + column];
}
