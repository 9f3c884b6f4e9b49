// Which series a panel shows, and in which order. The graph, the table and the exports all take them from here.
import { useMemo } from 'preact/hooks';
import { shortId } from '../../app/short-id';
import type { Sort } from '../../components/rows';
import type { Comparison } from '../../promql/syntax';
import { rankByFirings, type RuleFirings } from '../alert/firings';
import type { Answer } from '../answer/answer';
import type { SeriesTable } from '../answer/series-table';
import { LINE_COUNT } from '../chart/line-style';
import type { Panel } from '../panel-address';
import { BY_OFFENCE, labelColumnId, orderRows, rankOffenders, UNSORTED } from './row-order';

export interface ShownRows {
  table: SeriesTable;
  /** Those that match the filter, sorted. */
  rows: number[];
  sort: Sort;
  /** The condition that is drawn as a limit, and `rankOffenders`. */
  offences?: { comparison: Comparison; ranks: Float64Array };
  /** The keys of the selected ones among `rows`. */
  selected: Set<string>;
}

export function useShownRows(answer: Answer | undefined, panel: Panel, firings?: RuleFirings[]): ShownRows | undefined {
  const table = answer?.table;
  const ordered = useMemo(() => {
    if (!answer || !table) return undefined;
    // A native histogram is drawn as its count, but meets no comparison.
    const comparison = table.range?.data.buckets ? undefined : answer.limit;
    const rankOfFiring = firings && rankByFirings(firings, answer.start * 1000);
    const offences = comparison && { comparison, ranks: rankOffenders(table, comparison, rankOfFiring) };
    const sort = panel.sort ?? (offences ? BY_OFFENCE : defaultSort(table, answer.expression));
    return { table, sort, offences, rows: orderRows(table, panel.filter, sort, offences?.ranks) };
  }, [table, firings, panel.filter, panel.sort?.by, panel.sort?.descending]);
  return useMemo(() => {
    if (!ordered) return undefined;
    const ids = new Set(ordered.table.range ? panel.selected : []);
    const keys = ids.size ? ordered.rows.map((row) => ordered.table.keys[row]) : [];
    return { ...ordered, selected: new Set(keys.filter((key) => ids.has(shortId(key)))) };
  }, [ordered, panel.selected.join()]);
}

/** Without the series that "Hide others" hides. */
export function exportedRows({ table, rows, selected }: ShownRows, { hidesOthers }: Panel): number[] {
  return hidesOthers && selected.size ? rows.filter((row) => selected.has(table.keys[row])) : rows;
}

/** Expressions that sort by themselves. */
const SORTS = /^\s*(sort|topk|bottomk|limitk)/;

function defaultSort({ differingLabels, metrics }: SeriesTable, expression: string): Sort {
  if (differingLabels.length === 1 && differingLabels[0].name === 'le') {
    return { by: labelColumnId('le'), descending: false };
  }
  // Where not all series are lines, the highest ones are.
  return metrics.length > LINE_COUNT && !SORTS.test(expression) ? { by: 'last', descending: true } : UNSORTED;
}
