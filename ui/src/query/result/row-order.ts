import type { Sort } from '../../components/rows';
import { textFilter } from '../../components/text-filter';
import type { Labels } from '../../api/types';
import { parseValue } from '../../format/number';
import type { Comparison } from '../../promql/syntax';
import { countOffences, meets } from '../answer/excursions';
import { outlierScores } from '../answer/outliers';
import type { SeriesTable } from '../answer/series-table';

/** Columns of numbers. Those of labels are called `label:` and its name, as a label may be called `max`. */
export type NumberColumn = 'last' | 'min' | 'avg' | 'max';

const LABEL = 'label:';

export function labelColumnId(name: string): string {
  return LABEL + name;
}

/** The series that are furthest from the others. No column of the table. */
export const BY_OUTLIERS: Sort = { by: 'outliers', descending: true };

/** The series that meet the condition of the expression. No column of the table. */
export const BY_OFFENCE: Sort = { by: 'offence', descending: true };

export const UNSORTED: Sort = { by: '', descending: false };

/**
 * 0 for a series that never meets the condition. Of the others, those that have fired rank highest, then those that meet
 * it at the end, then those that meet it most often.
 */
export function rankOffenders(
  { metrics, last, range }: SeriesTable,
  comparison: Comparison,
  rankOfFiring?: (labels: Labels) => number,
): Float64Array {
  const counts = countOffences(range!.drawn, comparison);
  return Float64Array.from(
    counts,
    (count, row) =>
      count &&
      4 * (rankOfFiring?.(metrics[row]) ?? 0) + 2 * Number(meets(last[row], comparison)) + count / range!.data.steps,
  );
}

/** The rows of the table that match `filter`, sorted. */
export function orderRows(table: SeriesTable, filter: string, sort: Sort, offences?: Float64Array): number[] {
  const matches = textFilter(filter);
  const rows = [...table.metrics.keys()].filter((row) => matches([], table.metrics[row]));
  // Among equal offenders, and among the others, the highest come first.
  if (sort.by === BY_OFFENCE.by && offences) sortByNumber(rows, table.last, true);
  const numbers = sort.by === BY_OFFENCE.by ? offences : numbersOf(table, sort.by);
  if (numbers) return sortByNumber(rows, numbers, sort.descending);
  if (sort.by.startsWith(LABEL)) return sortByLabel(rows, table, sort.by.slice(LABEL.length), sort.descending);
  return rows;
}

function numbersOf({ last, range }: SeriesTable, by: string): Float64Array | undefined {
  switch (by) {
    case 'last':
      return last;
    case 'min':
    case 'avg':
    case 'max':
      return range?.[by];
    case BY_OUTLIERS.by:
      return range && outlierScores(range.data);
    default:
      return undefined;
  }
}

/** Series without a value come last either way. */
function sortByNumber(rows: number[], numbers: Float64Array, descending: boolean): number[] {
  const sign = descending ? -1 : 1;
  const keys = numbers.map((number) => (Number.isNaN(number) ? Infinity : sign * number));
  return rows.sort((a, b) => (keys[a] === keys[b] ? 0 : keys[a] - keys[b]));
}

const collator = new Intl.Collator('en', { numeric: true });

function sortByLabel(rows: number[], { metrics }: SeriesTable, label: string, descending: boolean): number[] {
  const sign = descending ? -1 : 1;
  const valueOf = (row: number) => metrics[row][label] ?? '';
  const compare =
    label === 'le'
      ? (a: string, b: string) => parseValue(a) - parseValue(b) || 0
      : (a: string, b: string) => collator.compare(a, b);
  return rows.sort((a, b) => sign * compare(valueOf(a), valueOf(b)));
}
