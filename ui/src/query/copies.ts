// A query in the forms in which people take it elsewhere.
import { headersFor } from '../api/credentials';
import type { Labels } from '../api/types';
import { formatExact } from '../format/number';
import type { RangeData } from './answer/range-data';
import type { SeriesTable } from './answer/series-table';

/** A token is not copied: the command takes it from `$TOKEN`. */
export function curlCommand(expression: string, timeSeconds: number | undefined): string {
  const address = new URL('api/v1/query', location.href);
  const quote = (text: string) => `'${text.replaceAll("'", `'\\''`)}'`;
  const { Authorization, 'X-Scope-OrgID': tenants } = headersFor('query');
  const token = Authorization ? ' -H "Authorization: Bearer $TOKEN"' : '';
  const tenant = tenants ? ` -H ${quote(`X-Scope-OrgID: ${tenants}`)}` : '';
  const time = timeSeconds === undefined ? '' : ` -d time=${timeSeconds}`;
  return `curl '${address}'${token}${tenant} --data-urlencode ${quote(`query=${expression}`)}${time}`;
}

export function tableAsCsv({ metrics, last, commonLabels, differingLabels }: SeriesTable): string {
  const names = [...Object.keys(commonLabels), ...differingLabels.map(({ name }) => name)];
  const lines = metrics.map((labels, row) => [...names.map((name) => labels[name] ?? ''), formatExact(last[row])]);
  return [[...names, 'value'], ...lines].map((cells) => cells.map(csvCell).join(',')).join('\n');
}

/** A line for each point, in parts for a Blob: a graph may have millions. Steps without a value are left out. */
export function pointsAsCsv({ commonLabels, differingLabels }: SeriesTable, data: RangeData): string[] {
  const { metrics, values, start, stepSeconds, steps } = data;
  const names = [...Object.keys(commonLabels), ...differingLabels.map(({ name }) => name)];
  const headings = names.map((name) => (name === 'time' || name === 'value' ? `label_${name}` : name));
  const timeOf = (step: number) => new Date(Math.round((start + step * stepSeconds) * 1000)).toISOString();
  const times = Array.from({ length: steps }, (_, step) => timeOf(step));
  const linesOf = (labels: Labels, row: number) => {
    const series = names.map((name) => `${csvCell(labels[name] ?? '')},`).join('');
    const lineOf = (time: string, value: number) =>
      Number.isNaN(value) ? '' : `${series}${time},${csvCell(formatExact(value))}\n`;
    return times.map((time, step) => lineOf(time, values[row * steps + step])).join('');
  };
  return [`${[...headings, 'time', 'value'].map(csvCell).join(',')}\n`, ...metrics.map(linesOf)];
}

const NUMBER = /^-?\d+(\.\d+)?(e[+-]?\d+)?$/;
/** Spreadsheets also begin a cell after a tab, a line break or, in many countries, a semicolon. */
const FORMULA = /(^|[;\t\r\n])(?=[\s"]*[=+\-@])/g;

/** Labels come from targets. An apostrophe keeps a spreadsheet from running one as a formula. */
function csvCell(cell: string): string {
  const text = NUMBER.test(cell) ? cell : cell.replace(FORMULA, "$1'");
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
