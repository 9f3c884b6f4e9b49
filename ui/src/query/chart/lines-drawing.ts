import uPlot from 'uplot';
import { DIGITS_MAX, formatTicks, formatValue } from '../../format/number';
import type { RangeData } from '../answer/range-data';
import type { YAxis } from '../panel-address';
import { drawDensity } from './density';
import type { ChartContent, DrawnSeries, Drawing, Line } from './drawing';
import { clipped, isDrawable } from './drawing';
import { LINE_COUNT, lineStyle, themeColour } from './line-style';

/** Some series are lines; all together are a density, so that 10,000 series cost as much as ten and none is left out. */
export function linesDrawing(content: ChartContent): Drawing {
  const { data, rows, lines, limit, yAxis } = content;
  const earlier = content.earlier ? findEarlierLines(data, lines, content.earlier) : [];
  const extent = extentOf([...rowsOf(data, rows), ...earlier.map(({ values }) => values)], limit, yAxis);
  const yRange = rangeOf(extent, yAxis);
  const isLogarithmic = yAxis === 'log';
  const densities = new WeakMap<uPlot, HTMLCanvasElement>();
  return {
    yRange,
    isLogarithmic,
    series: lines.map((line) => lineSeries(data, line, yAxis)),
    yAxis: { values: (_plot, ticks) => formatTicks(ticks), ...(isLogarithmic && powersOfTen(yRange)) },
    drawBelow: (plot) => {
      if (rows.length > lines.length) {
        const density = densities.get(plot) ?? drawDensity(plot, data, rows, yRange, isLogarithmic);
        densities.set(plot, density);
        plot.ctx.drawImage(density, plot.bbox.left, plot.bbox.top, plot.bbox.width, plot.bbox.height);
      }
      for (const line of earlier) drawEarlierLine(plot, data, line, yAxis);
    },
    drawAbove: (plot) => {
      if (limit !== undefined && isDrawable(limit, yAxis)) drawLimit(plot, limit);
    },
    rowAt: (plot, column, top) => nearestRow(content, plot, column, top),
  };
}

function* rowsOf({ values, steps }: RangeData, rows: Int32Array): Generator<Float64Array> {
  for (const row of rows) yield values.subarray(row * steps, (row + 1) * steps);
}

function extentOf(all: Float64Array[], limit: number | undefined, yAxis: YAxis): [number, number] {
  let [low, high] = [Infinity, -Infinity];
  for (const values of [...all, Float64Array.of(limit ?? NaN)]) {
    for (const value of values) {
      if (value < low && isDrawable(value, yAxis)) low = value;
      if (value > high && isDrawable(value, yAxis)) high = value;
    }
  }
  return low <= high ? [low, high] : [yAxis === 'log' ? 0.1 : 0, 1];
}

/** uPlot computes with powers of ten up to this one. */
const EXPONENT_MAX = 30;

function rangeOf([low, high]: [number, number], yAxis: YAxis): [number, number] {
  if (yAxis === 'fit') return padded([low, high]);
  if (yAxis === 'zero') return padded([Math.min(0, low), Math.max(0, high)]);
  const exponentOf = (value: number) => Math.max(-EXPONENT_MAX, Math.min(EXPONENT_MAX, Math.floor(Math.log10(value))));
  return [Number(`1e${exponentOf(low)}`), Number(`1e${exponentOf(high) + 1}`)];
}

const TICKS_MAX = 8;

/** uPlot's own ticks are nine for each power of ten. */
function powersOfTen(range: [number, number]): Partial<uPlot.Axis> {
  const [low, high] = range.map((bound) => Math.round(Math.log10(bound)));
  const step = Math.ceil((high - low) / TICKS_MAX);
  const ticks = Array.from({ length: Math.floor((high - low) / step) + 1 }, (_, index) =>
    Number(`1e${low + index * step}`),
  );
  return { splits: ticks, filter: (_plot, all) => all };
}

function padded([low, high]: [number, number]): [number, number] {
  const range = uPlot.rangeNum(low, high, {
    min: { pad: 0.06, soft: 0, mode: 3 },
    max: { pad: 0.08, soft: 0, mode: 3 },
  });
  return [range[0] ?? low, range[1] ?? high];
}

function lineSeries({ values, steps }: RangeData, { row, slot }: Line, yAxis: YAxis): DrawnSeries {
  const { colour, dash } = lineStyle(slot);
  const own = Array.from(values.subarray(row * steps, (row + 1) * steps), (v) => (isDrawable(v, yAxis) ? v : null));
  return {
    values: own,
    options: {
      stroke: colour,
      width: 1.75,
      dash,
      cap: 'butt',
      // Points between pixels stay there: rounded ones make slow curves tremble.
      pxAlign: 0,
      points: { show: true, size: 4, width: 0, fill: colour, filter: () => lonePoints(own) },
    },
  };
}

/** Points without a neighbour, which a line does not show. */
function lonePoints(values: (number | null)[]): number[] {
  const isGap = (column: number) => (values[column] ?? null) === null;
  return [...values.keys()].filter((column) => !isGap(column) && isGap(column - 1) && isGap(column + 1));
}

interface EarlierLine {
  values: Float64Array;
  slot: number;
}

function findEarlierLines(data: RangeData, lines: Line[], earlier: RangeData): EarlierLine[] {
  const rows = new Map(earlier.metrics.map((metric, row) => [JSON.stringify(metric), row]));
  return lines.flatMap(({ row, slot }) => {
    const match = rows.get(JSON.stringify(data.metrics[row]));
    if (match === undefined) return [];
    return [{ slot, values: earlier.values.subarray(match * earlier.steps, (match + 1) * earlier.steps) }];
  });
}

function drawEarlierLine(
  plot: uPlot,
  { start, stepSeconds }: RangeData,
  { values, slot }: EarlierLine,
  yAxis: YAxis,
): void {
  const path = new Path2D();
  let isDrawing = false;
  values.forEach((value, column) => {
    if (!isDrawable(value, yAxis)) {
      isDrawing = false;
      return;
    }
    const x = plot.valToPos(start + column * stepSeconds, 'x', true);
    const y = plot.valToPos(value, 'y', true);
    if (isDrawing) path.lineTo(x, y);
    else path.moveTo(x, y);
    isDrawing = true;
  });
  clipped(plot, (canvas) => {
    canvas.globalAlpha = 0.55;
    canvas.lineWidth = devicePixelRatio;
    canvas.strokeStyle = lineStyle(slot).colour;
    canvas.stroke(path);
  });
}

function drawLimit(plot: uPlot, limit: number): void {
  const { ctx: canvas, bbox } = plot;
  const right = bbox.left + bbox.width;
  const y = Math.round(plot.valToPos(limit, 'y', true)) + 0.5;
  canvas.save();
  canvas.strokeStyle = canvas.fillStyle = themeColour('bad');
  canvas.lineWidth = 1.5 * devicePixelRatio;
  canvas.setLineDash([6 * devicePixelRatio, 4 * devicePixelRatio]);
  canvas.beginPath();
  canvas.moveTo(bbox.left, y);
  canvas.lineTo(right, y);
  canvas.stroke();
  canvas.font = `600 ${12 * devicePixelRatio}px system-ui`;
  canvas.textAlign = 'right';
  canvas.textBaseline = 'bottom';
  canvas.fillText(`limit ${formatValue(limit, DIGITS_MAX)}`, right - 4 * devicePixelRatio, y - 3 * devicePixelRatio);
  canvas.restore();
}

/** How far from the pointer a series may be, in pixels: the more there are, the closer is the one that is meant. */
const REACH = 80;
const REACH_IN_CROWD = 24;

function reachOf(seriesCount: number): number {
  if (seriesCount === 1) return Infinity;
  return seriesCount <= LINE_COUNT ? REACH : REACH_IN_CROWD;
}

/** Of series that lie as close together as this, the one with a line of its own is meant. */
const PREFERENCE = 3;

function nearestRow(content: ChartContent, plot: uPlot, column: number, top: number): number | undefined {
  const { data, rows, lines } = content;
  const distanceOf = (row: number) => {
    const value = data.values[row * data.steps + column];
    return isDrawable(value, content.yAxis) ? Math.abs(plot.valToPos(value, 'y') - top) : NaN;
  };
  let nearest: number | undefined;
  let least = reachOf(rows.length);
  for (const row of rows) {
    const distance = distanceOf(row);
    if (distance < least) [nearest, least] = [row, distance];
  }
  const line = lines
    .map(({ row }) => ({ row, distance: distanceOf(row) }))
    .filter(({ distance }) => distance < least + PREFERENCE)
    .sort((a, b) => a.distance - b.distance)[0];
  return line?.row ?? nearest;
}
