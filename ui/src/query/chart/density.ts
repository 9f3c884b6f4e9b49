import type uPlot from 'uplot';
import type { RangeData } from '../answer/range-data';
import { themeColour } from './line-style';

/** More pixels than this show nothing more. */
const WIDTH_MAX = 1600;
const HEIGHT_MAX = 700;

/** Series that are counted in one task. Ten thousand at once would block the page for half a second. */
const ROWS_PER_PASS = 1000;

/**
 * Draws many series as one grey area: the more of them pass a pixel, the darker it is. The canvas first shows an even
 * sample of the series. Later tasks count the others, paint it again, and redraw the plot.
 */
export function drawDensity(
  plot: uPlot,
  data: RangeData,
  rows: Int32Array,
  yRange: [number, number],
  isLogarithmic: boolean,
): HTMLCanvasElement {
  const canvas = document.createElement('canvas');
  const width = (canvas.width = Math.min(Math.round(plot.bbox.width), WIDTH_MAX));
  const height = (canvas.height = Math.min(Math.round(plot.bbox.height), HEIGHT_MAX));
  const scale = width / plot.bbox.width;
  const columnsX = Float64Array.from({ length: data.steps }, (_, column) => {
    return (plot.valToPos(data.start + column * data.stepSeconds, 'x', true) - plot.bbox.left) * scale;
  });
  const log = (value: number) => (value > 0 ? Math.log10(value) : NaN);
  const scaled = isLogarithmic ? { ...data, values: data.values.map(log) } : data;
  const range: [number, number] = isLogarithmic ? [log(yRange[0]), log(yRange[1])] : yRange;
  const changes = new Int32Array(width * (height + 1));
  const passes = Math.ceil(rows.length / ROWS_PER_PASS);
  const count = (pass: number) => {
    const share = rows.filter((_, index) => index % passes === pass);
    countLines(changes, scaled, share, columnsX, range, width, height);
    const isLast = pass === passes - 1;
    if (pass === 0 || isLast) paint(canvas, sumUp(changes, height));
    if (!isLast) setTimeout(() => plot.root.isConnected && count(pass + 1));
    else if (pass > 0) plot.redraw(false);
  };
  count(0);
  return canvas;
}

/**
 * Counts for each pixel the series that pass it. A series adds one where it enters a column of pixels and takes it away
 * where it leaves, so the work does not depend on how steep it is. Columns have one more entry than there are pixels.
 */
function countLines(
  changes: Int32Array,
  { values, steps }: RangeData,
  rows: Int32Array,
  columnsX: Float64Array,
  [low, high]: [number, number],
  width: number,
  height: number,
): void {
  const scale = (height - 1) / (high - low);
  const mark = (pixel: number, fromY: number, toY: number) => {
    const top = Math.max(0, Math.floor(fromY));
    const bottom = Math.min(height, Math.floor(toY) + 1);
    if (top < bottom) {
      changes[pixel * (height + 1) + top]++;
      changes[pixel * (height + 1) + bottom]--;
    }
  };
  for (const row of rows) {
    let previousY = NaN;
    let previousX = 0;
    for (let column = 0; column < steps; column++) {
      const x = columnsX[column];
      const y = (high - values[row * steps + column]) * scale;
      // Comparing with itself is the fastest way to leave out NaN.
      if (y === y && previousY === previousY) {
        const slope = (y - previousY) / (x - previousX);
        const end = Math.min(width, x);
        // A step that is narrower than a pixel counts too.
        for (let pixel = Math.max(0, Math.min(Math.ceil(previousX), Math.ceil(x) - 1)); pixel < end; pixel++) {
          const enters = previousY + slope * Math.max(0, pixel - previousX);
          const leaves = pixel + 1 >= x ? y : enters + slope;
          mark(pixel, Math.min(enters, leaves), Math.max(enters, leaves));
        }
      } else if (y === y && (column === steps - 1 || Number.isNaN(values[row * steps + column + 1]))) {
        // A point without neighbours is a dot.
        for (let pixel = Math.max(0, Math.floor(x) - 1); pixel < Math.min(width, x + 1); pixel++)
          mark(pixel, y - 1, y + 1);
      }
      previousY = y;
      previousX = x;
    }
  }
}

function sumUp(changes: Int32Array, height: number): Int32Array {
  const counts = changes.slice();
  for (let at = 1; at < counts.length; at++) {
    // Each column of pixels begins anew.
    if (at % (height + 1) !== 0) counts[at] += counts[at - 1];
  }
  return counts;
}

/** A single series must be seen: it may be the spike that the user looks for. */
const OPACITY_MIN = 0.55;
const OPACITY_MAX = 0.9;

function paint(canvas: HTMLCanvasElement, counts: Int32Array): void {
  const { width, height } = canvas;
  let most = 1;
  for (const count of counts) if (count > most) most = count;

  const [red, green, blue] = themeColour('ink-2')
    .match(/[\d.]+/g)!
    .map(Number);
  const shades = new Uint32Array(most + 1);
  for (let count = 1; count <= most; count++) {
    const share = Math.log(count) / Math.log(most + 8);
    const opacity = OPACITY_MIN + (OPACITY_MAX - OPACITY_MIN) * share;
    shades[count] = (Math.round(255 * opacity) << 24) | (blue << 16) | (green << 8) | red;
  }

  const image = new ImageData(width, height);
  const pixels = new Uint32Array(image.data.buffer);
  for (let y = 0; y < height; y++) {
    for (let x = 0; x < width; x++) pixels[y * width + x] = shades[counts[x * (height + 1) + y]];
  }
  canvas.getContext('2d')!.putImageData(image, 0, 0);
}
