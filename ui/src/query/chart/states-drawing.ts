import type uPlot from 'uplot';
import type { RangeData } from '../answer/range-data';
import { clipped, invisibleSeries, type ChartContent, type Drawing } from './drawing';
import { themeColour } from './line-style';

const BAND_HEIGHT = 24;
const AXIS_HEIGHT = 44;

/** Series that are 0 or 1 as bands: high for 1, low and red for 0, so that not only the colour tells them apart. */
export function statesDrawing(content: ChartContent, width: number): Drawing {
  const { data, rows, nameOf } = content;
  const charactersMax = width < 600 ? 14 : 34;
  const rowOf = (y: number) => rows[rows.length - 1 - Math.floor(y)];
  return {
    yRange: [0, rows.length],
    height: rows.length * BAND_HEIGHT + AXIS_HEIGHT,
    series: [invisibleSeries(data)],
    yAxis: {
      grid: { show: false },
      splits: () => Array.from(rows, (_, band) => band + 0.5),
      values: (_plot, ticks) => ticks.map((y) => endOfText(nameOf(rowOf(y)), charactersMax)),
    },
    drawBelow: (plot) => {
      const colours: BandColours = { on: themeColour('ink-2'), off: themeColour('bad') };
      rows.forEach((row, band) => drawBand(plot, data, row, rows.length - 1 - band, colours));
    },
    rowAt: (plot, _column, top) => rowOf(plot.posToVal(top, 'y')),
  };
}

/** Names of instances differ at their ends. */
function endOfText(text: string, charactersMax: number): string {
  return text.length > charactersMax ? `…${text.slice(1 - charactersMax)}` : text;
}

interface BandColours {
  on: string;
  off: string;
}

function drawBand(plot: uPlot, data: RangeData, row: number, y: number, colours: BandColours): void {
  const { steps, values, start, stepSeconds } = data;
  const unit = Math.abs(plot.valToPos(0, 'y', true) - plot.valToPos(1, 'y', true));
  const base = plot.valToPos(y, 'y', true) - unit * 0.18;
  const xOf = (column: number) => plot.valToPos(start + column * stepSeconds, 'x', true);
  clipped(plot, (canvas) => {
    for (let first = 0, end = 0; first < steps; first = end) {
      const value = values[row * steps + first];
      while (end < steps && Object.is(values[row * steps + end], value)) end++;
      if (Number.isNaN(value)) continue;
      const isOn = value !== 0;
      const height = unit * (isOn ? 0.64 : 0.2);
      canvas.fillStyle = isOn ? colours.on : colours.off;
      canvas.globalAlpha = isOn ? 0.55 : 1;
      canvas.fillRect(xOf(first - 0.5), base - height, xOf(end - 0.5) - xOf(first - 0.5), height);
    }
  });
}
