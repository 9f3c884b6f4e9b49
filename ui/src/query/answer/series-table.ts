// An answer as the table and the graph need it: one row for each series.
import type { Histogram, InstantSeries, Labels } from '../../api/types';
import { digitsToTell, parseValue } from '../../format/number';
import { withExcursions, withRowsOf } from './excursions';
import { readHeatmap, type Heatmap } from './heatmap';
import type { RangeData } from './range-data';

export interface DifferingLabel {
  name: string;
  valueCount: number;
  /** Characters of its longest value, of those that were looked at. */
  width: number;
}

export interface SeriesTable {
  metrics: Labels[];
  /** The labels of each row as one text. */
  keys: string[];
  /** The value of each row at the end of the time. NaN may also mean that there is none: see `isNaNValue`. */
  last: Float64Array;
  /** Keys of the series whose last value is the number NaN. */
  isNaNValue: Set<string>;
  /** The native histograms at the end of the time, by key. Their value is their count. */
  histograms: Map<string, Histogram>;
  /** Labels that are equal in all series are shown once. */
  commonLabels: Labels;
  /** The others are columns, those with the fewest values first. */
  differingLabels: DifferingLabel[];
  /** Absent where only one moment was asked for. */
  range?: RangeTable;
}

export interface RangeTable {
  data: RangeData;
  /** `data` with the excursions between its steps. `min` and `max` include them. */
  drawn: RangeData;
  min: Float64Array;
  avg: Float64Array;
  max: Float64Array;
  heatmap?: Heatmap;
  /** Few series that are 0 or 1 only, as `up` is. Their lines would lie on each other. */
  areStates: boolean;
}

const STATE_SERIES_MAX = 30;

export function tableOfInstant(series: InstantSeries[]): SeriesTable {
  const last = Float64Array.from(series, ({ value, histogram }) => parseValue(value ? value[1] : histogram?.[1].count));
  const table = describe(
    series.map(({ metric }) => metric),
    last,
  );
  const histograms = new Map(
    series.flatMap(({ histogram }, row) => (histogram ? [[table.keys[row], histogram[1]] as const] : [])),
  );
  return { ...table, histograms, isNaNValue: new Set(table.keys.filter((_, row) => Number.isNaN(last[row]))) };
}

/** The order of the instant answer comes first, since sort() and topk() chose it; then the series that have ended. */
export function tableOfRange(received: RangeData, instant?: SeriesTable, excursions?: RangeData): SeriesTable {
  const all = excursions ? withRowsOf(received, excursions) : received;
  const data = instant ? inOrderOf(instant, all) : all;
  const drawn = excursions ? withExcursions(data, excursions) : data;
  const summary = summarize(data);
  const { min, max } = excursions ? summarize(drawn) : summary;
  const { values, steps, metrics } = data;
  const last = Float64Array.from(metrics, (_, row) => values[(row + 1) * steps - 1]);
  const areStates = metrics.length <= STATE_SERIES_MAX && isBinary(drawn);
  return {
    ...describe(metrics, last),
    isNaNValue: instant?.isNaNValue ?? new Set(),
    histograms: instant?.histograms ?? new Map(),
    range: { data, drawn, min, avg: summary.avg, max, heatmap: readHeatmap(data), areStates },
  };
}

/** Undefined if the series has no value at the end of the time. */
export function lastValueOf({ last, keys, isNaNValue }: SeriesTable, row: number): number | undefined {
  return Number.isNaN(last[row]) && !isNaNValue.has(keys[row]) ? undefined : last[row];
}

/** The digits that tell the values of a row apart, if the usual ones do not. */
export function digitsOfRow({ range }: SeriesTable, row: number): number | undefined {
  return range && digitsToTell(range.min[row], range.max[row]);
}

/** Whether there are series, and all their values are 0 or 1. */
export function isBinary({ values }: RangeData): boolean {
  return values.length > 0 && values.every((value) => Number.isNaN(value) || value === 0 || value === 1);
}

function keyOf(labels: Labels): string {
  return JSON.stringify(labels);
}

function inOrderOf(instant: SeriesTable, data: RangeData): RangeData {
  const { metrics, values, steps } = data;
  const places = new Map(instant.keys.map((key, row) => [key, row]));
  const order = metrics
    .map((metric, row) => ({ row, place: places.get(keyOf(metric)) ?? Infinity }))
    .sort((a, b) => (a.place === b.place ? a.row - b.row : a.place - b.place))
    .map(({ row }) => row);
  if (order.every((from, to) => from === to)) return data;
  const sorted = new Float64Array(values.length);
  order.forEach((from, to) => sorted.set(values.subarray(from * steps, (from + 1) * steps), to * steps));
  return { ...data, metrics: order.map((row) => metrics[row]), values: sorted };
}

function summarize({ metrics, values, steps }: RangeData) {
  const min = new Float64Array(metrics.length);
  const avg = new Float64Array(metrics.length);
  const max = new Float64Array(metrics.length);
  for (let row = 0; row < metrics.length; row++) {
    let [least, most, sum, count] = [Infinity, -Infinity, 0, 0];
    for (let at = row * steps; at < (row + 1) * steps; at++) {
      const value = values[at];
      if (Number.isNaN(value)) continue;
      if (value < least) least = value;
      if (value > most) most = value;
      sum += value;
      count++;
    }
    min[row] = count ? least : NaN;
    max[row] = count ? most : NaN;
    avg[row] = sum / count;
  }
  return { min, avg, max };
}

type Description = Pick<SeriesTable, 'metrics' | 'keys' | 'last' | 'commonLabels' | 'differingLabels'>;

function describe(metrics: Labels[], last: Float64Array): Description {
  const commonLabels: Labels = {};
  const differingLabels: DifferingLabel[] = [];
  for (const [name, counts] of countValues(metrics)) {
    const [[value, count]] = counts;
    if (counts.size === 1 && count === metrics.length) commonLabels[name] = value;
    else differingLabels.push({ name, valueCount: counts.size, width: widthOf(name, counts) });
  }
  differingLabels.sort((a, b) => a.valueCount - b.valueCount || (a.name < b.name ? -1 : 1));
  return { metrics, keys: metrics.map(keyOf), last, commonLabels, differingLabels };
}

/** For each label, how many series have each of its values. */
function countValues(metrics: Labels[]): Map<string, Map<string, number>> {
  const labels = new Map<string, Map<string, number>>();
  for (const metric of metrics) {
    for (const name in metric) {
      let counts = labels.get(name);
      if (!counts) labels.set(name, (counts = new Map()));
      counts.set(metric[name], (counts.get(metric[name]) ?? 0) + 1);
    }
  }
  return labels;
}

const WIDTH_MAX = 44;
const WIDTH_SAMPLE = 500;

function widthOf(name: string, counts: Map<string, number>): number {
  const some = [...counts.keys()].slice(0, WIDTH_SAMPLE);
  return Math.min(WIDTH_MAX, Math.max(name.length + 2, ...some.map((value) => value.length)));
}
