import type uPlot from 'uplot';
import { formatTicks } from '../../format/number';
import type { Heatmap } from '../answer/heatmap';
import { clipped, invisibleSeries, type ChartContent, type Drawing } from './drawing';
import { themeColour } from './line-style';

const PIXELS_PER_TICK = 28;

export function heatmapDrawing({ data }: ChartContent, heatmap: Heatmap, height: number): Drawing {
  const { bounds } = heatmap;
  const every = Math.max(1, Math.ceil((bounds.length * PIXELS_PER_TICK) / height));
  return {
    yRange: [0, bounds.length - 1],
    series: [invisibleSeries(data)],
    yAxis: {
      splits: () => [...bounds.keys()].filter((row) => row % every === 0),
      values: (_plot, ticks) => formatTicks(ticks.map((row) => bounds[row])),
    },
    drawBelow: (plot) => drawCells(plot, heatmap, data.stepSeconds),
    rowAt: () => undefined,
  };
}

function drawCells(plot: uPlot, { bounds, cells, steps }: Heatmap, stepSeconds: number): void {
  const times = plot.data[0];
  const most = cells.reduce((a, b) => Math.max(a, b), 0);
  const xOf = (time: number) => Math.floor(plot.valToPos(time, 'x', true));
  const yOf = (row: number) => Math.floor(plot.valToPos(row, 'y', true));
  clipped(plot, (canvas) => {
    canvas.fillStyle = themeColour('accent');
    for (let column = 0; column < steps; column++) {
      const left = xOf(times[column] - stepSeconds);
      const width = xOf(times[column]) - left;
      for (let row = 0; row < bounds.length - 1; row++) {
        const count = cells[row * steps + column];
        if (!(count > 0)) continue;
        canvas.globalAlpha = 0.08 + 0.92 * Math.sqrt(count / most);
        canvas.fillRect(left, yOf(row + 1), width, yOf(row) - yOf(row + 1));
      }
    }
  });
}
