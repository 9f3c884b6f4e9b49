// uPlot with the axes, the zoom and the pointer that all kinds of graphs share.
import uPlot from 'uplot';
import { formatClock, formatDate } from '../../format/time';
import type { RangeData } from '../answer/range-data';
import type { Drawing } from './drawing';
import { themeColour } from './line-style';

export interface Pointer {
  /** Pixels from the corner of the graph. */
  left: number;
  top: number;
  column: number;
  /** The series that it means, if it is near one. */
  row?: number;
}

interface PlotOptions {
  drawing: Drawing;
  data: RangeData;
  start: number;
  end: number;
  width: number;
  height: number;
  onPointer: (pointer: Pointer | undefined) => void;
  onZoom: (start: number, end: number) => void;
  onSelect: (row: number) => void;
}

/** Distributions of uPlot's scales. */
const LINEAR = 1;
const LOGARITHMIC = 3;

const FONT = '12px system-ui, sans-serif';
/** A drag that is shorter is a click. */
const ZOOM_PIXELS_MIN = 6;

export function createPlot(box: HTMLElement, options: PlotOptions): uPlot {
  const { drawing, data, start, end, width, height } = options;
  const times = Array.from({ length: data.steps }, (_, column) => data.start + column * data.stepSeconds);
  const plot = new uPlot(
    {
      width,
      height,
      legend: { show: false },
      padding: [10, 18, 0, 0],
      scales: {
        x: { time: true, range: () => [start, end] },
        y: { range: () => drawing.yRange, distr: drawing.isLogarithmic ? LOGARITHMIC : LINEAR },
      },
      series: [{}, ...drawing.series.map((series) => series.options)],
      axes: [timeAxis(), valueAxis(drawing)],
      cursor: { y: false, points: { show: false }, drag: { x: true, y: false, setScale: false } },
      hooks: {
        drawAxes: [(plot) => drawing.drawBelow?.(plot)],
        draw: [(plot) => drawing.drawAbove?.(plot)],
        setCursor: [(plot) => options.onPointer(pointerOf(plot, drawing))],
        setSelect: [(plot) => zoom(plot, options.onZoom)],
        ready: [(plot) => alignBelow(box, plot)],
      },
    },
    [times, ...drawing.series.map((series) => series.values)],
    box,
  );
  plot.over.addEventListener('click', () => {
    const row = pointerOf(plot, drawing)?.row;
    if (row !== undefined) options.onSelect(row);
  });
  return plot;
}

/** What stands below the graph lines up with it. */
function alignBelow(box: HTMLElement, plot: uPlot): void {
  box.parentElement?.style.setProperty('--plot-left', `${plot.bbox.left / devicePixelRatio}px`);
}

function pointerOf(plot: uPlot, drawing: Drawing): Pointer | undefined {
  const { idx: column, left = -1, top = -1 } = plot.cursor;
  if (column == null || left < 0) return undefined;
  const plotLeft = plot.bbox.left / devicePixelRatio;
  return {
    left: plotLeft + plot.valToPos(plot.data[0][column], 'x'),
    top,
    column,
    row: drawing.rowAt(plot, column, top),
  };
}

function zoom(plot: uPlot, onZoom: PlotOptions['onZoom']): void {
  const { left, width } = plot.select;
  if (width > ZOOM_PIXELS_MIN) onZoom(plot.posToVal(left, 'x'), plot.posToVal(left + width, 'x'));
  if (width) plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
}

function axis(): uPlot.Axis {
  return {
    stroke: themeColour('ink-2'),
    font: FONT,
    gap: 6,
    grid: { stroke: themeColour('grid'), width: 1 },
    ticks: { show: false },
  };
}

const DAY_SECONDS = 86400;

function timeAxis(): uPlot.Axis {
  const label = (time: number, previous: number | undefined, incrementSeconds: number) => {
    const date = formatDate(time * 1000);
    if (incrementSeconds >= DAY_SECONDS) return incrementSeconds >= 28 * DAY_SECONDS ? date : date.slice(5);
    const fraction = incrementSeconds < 1 ? (time % 1).toFixed(3).slice(1) : '';
    const clock = formatClock(time * 1000).slice(0, incrementSeconds < 60 ? 8 : 5) + fraction;
    const isSameDay = previous !== undefined && formatDate(previous * 1000) === date;
    return isSameDay ? clock : `${clock}\n${date}`;
  };
  return {
    ...axis(),
    space: 84,
    size: 34,
    values: (_plot, times, _axis, _space, increment) => times.map((time, i) => label(time, times[i - 1], increment)),
  };
}

function valueAxis(drawing: Drawing): uPlot.Axis {
  return { ...axis(), space: 40, size: widthOfLabels, ...drawing.yAxis };
}

const LABEL_PADDING = 14;

function widthOfLabels({ ctx }: uPlot, labels: string[] | null): number {
  if (!labels) return 40;
  ctx.save();
  ctx.font = FONT.replace('12px', `${12 * devicePixelRatio}px`);
  const widest = Math.max(...labels.map((label) => ctx.measureText(label ?? '').width));
  ctx.restore();
  return Math.ceil(widest / devicePixelRatio) + LABEL_PADDING;
}
