import type { Labels } from '../../api/types';
import { Icon } from '../../components/icon';
import { LabelList } from '../../components/label-list';
import type { Column } from '../../components/rows';
import { State } from '../../components/state';
import { labelName } from '../../format/labels';
import { DIGITS_MAX, formatExact, formatValue, parseValue } from '../../format/number';
import { formatClock } from '../../format/time';
import { formatReadable } from '../../format/unit';
import type { Comparison } from '../../promql/syntax';
import { meets } from '../answer/excursions';
import { EXPRESSION_LABEL } from '../answer/joined';
import {
  digitsOfRow,
  lastValueOf,
  type DifferingLabel,
  type RangeTable,
  type SeriesTable,
} from '../answer/series-table';
import { lineStyle } from '../chart/line-style';
import { labelColumnId, type NumberColumn } from './row-order';

export interface SeriesColumnsOptions {
  table: SeriesTable;
  /** Seconds since 1970 of the last value. */
  end: number;
  /** The column of the graph that is under the pointer: the first number is that of its moment. */
  column?: number;
  /** The line of each row that has one. Undefined: there are no lines to select. */
  slots?: Map<number, number>;
  /** The condition that is drawn as a limit, and `rankOffenders`. */
  offences?: { comparison: Comparison; ranks: Float64Array };
  selected: Set<string>;
  onSelect: (row: number) => void;
  width: number;
  isNarrow: boolean;
}

const HEADS = new Map([
  ['__name__', 'metric'],
  [EXPRESSION_LABEL, 'expression'],
]);
const NUMBER_WIDTH = 80;
const GAP = 12;
const LINE_WIDTH = 34;
const LABEL_WIDTH = 110;
const NOW_SECONDS = 60;

export function seriesColumns(options: SeriesColumnsOptions): Column<number>[] {
  const { table, slots, isNarrow } = options;
  const numbers = table.range ? rangeColumns(options, table.range) : exactColumns(table, isNarrow);
  const marks = options.offences ? [offenceColumn(options, options.offences)] : [];
  const taken =
    [...numbers, ...marks].reduce((sum, { width }) => sum + parseInt(width) + GAP, 0) + (slots ? LINE_WIDTH + GAP : 0);
  const labels = isNarrow
    ? [allLabels(table, table.differingLabels)]
    : labelColumns(table, options.width - taken, !marks.length);
  return slots ? [lineColumn(options, slots), ...numbers, ...labels, ...marks] : [...numbers, ...labels, ...marks];
}

function offenceColumn(
  { table: { last }, isNarrow }: SeriesColumnsOptions,
  { comparison, ranks }: NonNullable<SeriesColumnsOptions['offences']>,
): Column<number> {
  const condition = `${comparison.operator} ${formatValue(comparison.limit, DIGITS_MAX)}`;
  // A phone needs the room for the labels.
  const word = (text: string) => <span class={isNarrow ? 'unseen' : undefined}>{text}</span>;
  return {
    id: 'condition',
    head: (
      <span role="img" aria-label="condition">
        <Icon name="alerts" />
      </span>
    ),
    width: isNarrow ? '18px' : `${Math.max(NUMBER_WIDTH, (condition.length + 3) * CHARACTER_WIDTH)}px`,
    cell: (row) => {
      if (meets(last[row], comparison)) return <State tone="bad">{word(condition)}</State>;
      return ranks[row] > 0 && <State tone="warn">{word('Earlier')}</State>;
    },
  };
}

function lineColumn({ table, selected, onSelect }: SeriesColumnsOptions, slots: Map<number, number>): Column<number> {
  return {
    id: 'line',
    head: <span class="unseen">line</span>,
    width: `${LINE_WIDTH}px`,
    cell: (row) => (
      <button
        class="line-button"
        aria-label="Select this series"
        title="Select this series for the graph"
        aria-pressed={selected.has(table.keys[row])}
        onClick={() => onSelect(row)}
      >
        <LineSample slot={slots.get(row)} />
      </button>
    ),
  };
}

function LineSample({ slot }: { slot: number | undefined }) {
  const { colour, dash } = slot === undefined ? { colour: 'var(--line-2)', dash: [] } : lineStyle(slot);
  return (
    <svg class="line-sample" viewBox="0 0 22 10" aria-hidden="true">
      <path
        d="M1 5h20"
        stroke={colour}
        stroke-width={slot === undefined ? 1.5 : 3}
        stroke-dasharray={dash.map((length) => length * 0.8).join(' ')}
      />
    </svg>
  );
}

/** Columns are as wide as the texts of this many rows. */
const MEASURED_ROWS = 2000;
const CHARACTER_WIDTH = 9;

/** Every digit, and beside it the same in a form that people read. */
function exactColumns({ last, metrics, keys, histograms }: SeriesTable, isNarrow: boolean): Column<number>[] {
  const exact = (row: number) => {
    const histogram = histograms.get(keys[row]);
    return histogram ? `count ${histogram.count}, sum ${histogram.sum}` : formatExact(last[row]);
  };
  const readable = (row: number) => {
    const histogram = histograms.get(keys[row]);
    if (!histogram) return formatReadable(last[row], metrics[row].__name__);
    const mean = parseValue(histogram.sum) / last[row];
    return last[row]
      ? `histogram, mean ${formatReadable(mean, metrics[row].__name__) || formatValue(mean)}`
      : 'histogram';
  };
  const longest = (text: (row: number) => string) =>
    Math.max(0, ...keys.slice(0, MEASURED_ROWS).map((_, row) => text(row).length));
  const widthOf = (characters: number) =>
    `${Math.min(isNarrow ? 200 : 480, Math.max(NUMBER_WIDTH, characters * CHARACTER_WIDTH))}px`;
  const value = {
    ...numberColumn('last', 'value'),
    width: widthOf(longest(exact)),
    cell: (row: number) => <span title={exact(row)}>{exact(row)}</span>,
  };
  if (isNarrow || !longest(readable)) return [value];
  return [
    value,
    {
      id: 'readable',
      head: <span class="unseen">readable value</span>,
      width: widthOf(longest(readable)),
      cell: (row) => <span class="quiet">{readable(row)}</span>,
    },
  ];
}

function rangeColumns({ table, end, column, isNarrow }: SeriesColumnsOptions, range: RangeTable): Column<number>[] {
  const digits = Math.max(0, ...table.keys.slice(0, MEASURED_ROWS).map((_, row) => digitsOfRow(table, row) ?? 0));
  // Besides the digits: a sign, a point and a prefix.
  const width = `${Math.max(NUMBER_WIDTH, (digits + 3) * CHARACTER_WIDTH)}px`;
  const columnOf = (id: NumberColumn, head: string, valueOf: (row: number) => number | undefined) => ({
    ...numberColumn(id, head),
    width,
    cell: (row: number) => <Value value={valueOf(row)} digits={digitsOfRow(table, row)} />,
  });
  const unlessGap = (value: number) => (Number.isNaN(value) ? undefined : value);
  const { start, stepSeconds, steps, values } = range.drawn;
  const isNow = end * 1000 > Date.now() - NOW_SECONDS * 1000;
  const last =
    column === undefined
      ? columnOf('last', isNow ? 'now' : 'last', (row) => lastValueOf(table, row))
      : columnOf('last', formatClock((start + column * stepSeconds) * 1000), (row) =>
          unlessGap(values[row * steps + column]),
        );
  if (isNarrow) return [last];
  return [last, ...(['min', 'avg', 'max'] as const).map((id) => columnOf(id, id, (row) => unlessGap(range[id][row])))];
}

function numberColumn(id: NumberColumn, head: string) {
  return { id, head, alignRight: true, sortable: true };
}

function Value({ value, digits }: { value?: number; digits?: number }) {
  if (value === undefined) return <span class="quiet">–</span>;
  return <span title={formatExact(value)}>{formatValue(value, digits)}</span>;
}

/** A column for each label that differs, as far as there is room; the others share the last. `fills`: no column follows. */
function labelColumns(table: SeriesTable, width: number, fills: boolean): Column<number>[] {
  const labels = table.differingLabels;
  const room = Math.max(1, Math.floor(width / LABEL_WIDTH));
  if (labels.length && labels.length <= room) {
    return labels.map((label, index) => labelColumn(table, label, fills && index === labels.length - 1));
  }
  const own = labels.slice(0, room - 1);
  return [...own.map((label) => labelColumn(table, label, false)), allLabels(table, labels.slice(own.length))];
}

function labelColumn({ metrics }: SeriesTable, { name, width }: DifferingLabel, isLast: boolean): Column<number> {
  return {
    id: labelColumnId(name),
    head: HEADS.get(name) ?? labelName(name),
    width: isLast ? 'minmax(60px, 1fr)' : `minmax(60px, ${Math.max(7, width + 1)}ch)`,
    sortable: true,
    cell: (row) => <LabelValue value={metrics[row][name]} />,
  };
}

function LabelValue({ value }: { value: string | undefined }) {
  return value === undefined ? <span class="quiet">–</span> : <bdi title={value}>{value}</bdi>;
}

function allLabels({ metrics, commonLabels }: SeriesTable, labels: DifferingLabel[]): Column<number> {
  const labelsOf = (row: number): Labels => {
    if (!labels.length) return metrics.length === 1 ? commonLabels : {};
    // Those with the most values say the most.
    const names = labels.map(({ name }) => name).filter((name) => metrics[row][name] !== undefined);
    return Object.fromEntries(names.reverse().map((name) => [name, metrics[row][name]]));
  };
  return {
    id: 'labels',
    head: 'labels',
    width: 'minmax(80px, 1fr)',
    cell: (row) => {
      const own = labelsOf(row);
      return Object.keys(own).length ? <LabelList labels={own} /> : <span class="quiet">no labels</span>;
    },
  };
}
