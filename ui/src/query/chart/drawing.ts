import type uPlot from 'uplot';
import type { Heatmap } from '../answer/heatmap';
import type { RangeData } from '../answer/range-data';
import type { YAxis } from '../panel-address';

/** A row of the data that is drawn as a line of its own. */
export interface Line {
  row: number;
  slot: number;
}

/** What a graph shows. */
export interface ChartContent {
  kind: 'lines' | 'stack' | 'states' | 'heatmap';
  /** Of lines. */
  yAxis: YAxis;
  data: RangeData;
  /** The rows that are drawn at all. Those without a line of their own are drawn together. */
  rows: Int32Array;
  lines: Line[];
  heatmap?: Heatmap;
  /** A value that is marked by a line from left to right. */
  limit?: number;
  /** The same series at an earlier time. */
  earlier?: RangeData;
  nameOf: (row: number) => string;
  /** The digits of the row's values, if it needs more than usual. */
  digitsOf: (row: number) => number | undefined;
}

export interface DrawnSeries {
  options: uPlot.Series;
  values: (number | null)[];
}

/** What a kind of graph adds to uPlot, which brings axes, zoom and the pointer. */
export interface Drawing {
  yRange: [number, number];
  isLogarithmic?: boolean;
  series: DrawnSeries[];
  yAxis: Partial<uPlot.Axis>;
  /** Undefined: as high as the page wants it. */
  height?: number;
  /** On the grid, below the series. */
  drawBelow?: (plot: uPlot) => void;
  drawAbove?: (plot: uPlot) => void;
  /** The row that the pointer means at `top` pixels below the upper edge. */
  rowAt: (plot: uPlot, column: number, top: number) => number | undefined;
}

/** Runs `draw` with the canvas clipped to the plot. */
export function clipped(plot: uPlot, draw: (canvas: CanvasRenderingContext2D) => void): void {
  const { ctx, bbox } = plot;
  ctx.save();
  ctx.beginPath();
  ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
  ctx.clip();
  draw(ctx);
  ctx.restore();
}

/** A series that draws nothing: uPlot does not follow the pointer without one. */
export function invisibleSeries(data: RangeData): DrawnSeries {
  return { options: { show: false }, values: new Array(data.steps).fill(null) };
}

/** Whether the y axis has a place for a value. */
export function isDrawable(value: number, yAxis: YAxis): boolean {
  return Number.isFinite(value) && (yAxis !== 'log' || value > 0);
}
