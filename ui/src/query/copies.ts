// A query in the forms in which people take it elsewhere.
import { headersFor } from '../api/credentials';
import { BACKGROUND } from '../api/request';
import { formatExact } from '../format/number';
import type { Answer } from './answer/answer';
import { lastValueOf, type SeriesTable } from './answer/series-table';

/**
 * A command for each expression, with the times of the answer. No secret is copied: the command takes a token from
 * `$TOKEN`, and a user's name from `$LOGIN`, whose password curl asks for.
 */
export function curlCommands(expressions: string[], answer: Answer | undefined, hasLogin: boolean): string {
  const quote = (text: string) => `'${text.replaceAll("'", `'\\''`)}'`;
  const range = answer?.table?.range?.data;
  const { Authorization, 'X-Scope-OrgID': tenants } = headersFor('query');
  const words = ['curl', quote(new URL(range ? 'api/v1/query_range' : 'api/v1/query', location.href).href)];
  if (Authorization) words.push('-H "Authorization: Bearer $TOKEN"');
  else if (hasLogin) words.push('-u "$LOGIN"');
  if (tenants) words.push('-H', quote(`X-Scope-OrgID: ${tenants}`));
  if (range) words.push(`-d start=${range.start} -d end=${answer.end} -d step=${range.stepSeconds}`);
  else if (answer) words.push(`-d time=${answer.end}`);
  return expressions.map((one) => `${words.join(' ')} --data-urlencode ${quote(`query=${one}`)}`).join('\n');
}

/** Whether the browser adds a password to the page's requests. A page can only tell by asking without it. */
export async function needsLogin(): Promise<boolean> {
  const headers = { ...headersFor('query'), ...BACKGROUND };
  const asked = fetch('api/v1/query?query=1', { headers, credentials: 'omit', redirect: 'manual', cache: 'no-store' });
  return asked.then(
    ({ status }) => status === 401,
    () => false,
  );
}

/** The table of a graph also has the minimum, the average and the maximum. */
export function tableAsCsv(table: SeriesTable, rows: number[]): string {
  const { range } = table;
  const summaries = range ? (['min', 'avg', 'max'] as const) : [];
  const { heading, labelCells } = labelColumns(table, ['value', ...summaries]);
  const lineOf = (row: number) => {
    const summary = summaries.map((name) => range![name][row]).map((one) => (Number.isNaN(one) ? undefined : one));
    const values = [lastValueOf(table, row), ...summary];
    return labelCells(row) + values.map((value) => (value === undefined ? '' : formatExact(value))).join(',');
  };
  return [heading, ...rows.map(lineOf)].join('\n');
}

/** A line for each point, in parts for a Blob: a graph may have millions. Steps without a value are left out. */
export function pointsAsCsv(table: SeriesTable, rows: number[]): string[] {
  const { values, start, stepSeconds, steps } = table.range!.data;
  const { heading, labelCells } = labelColumns(table, ['time', 'value']);
  const timeOf = (step: number) => new Date(Math.round((start + step * stepSeconds) * 1000)).toISOString();
  const times = Array.from({ length: steps }, (_, step) => timeOf(step));
  const linesOf = (row: number) => {
    const series = labelCells(row);
    const lineOf = (time: string, value: number) =>
      Number.isNaN(value) ? '' : `${series}${time},${formatExact(value)}\n`;
    return times.map((time, step) => lineOf(time, values[row * steps + step])).join('');
  };
  return [`${heading}\n`, ...rows.map(linesOf)];
}

/** The columns before `others`. A label with the name of one of these gets the prefix `label_`. */
function labelColumns({ metrics, commonLabels, differingLabels }: SeriesTable, others: string[]) {
  const names = [...Object.keys(commonLabels), ...differingLabels.map(({ name }) => name)];
  const unused = (name: string): string => (names.includes(name) ? unused(`label_${name}`) : name);
  const headings = names.map((name) => (others.includes(name) ? unused(name) : name));
  return {
    heading: [...headings, ...others].map(csvCell).join(','),
    labelCells: (row: number) => names.map((name) => `${csvCell(metrics[row][name] ?? '')},`).join(''),
  };
}

const NUMBER = /^(-?\d+(\.\d+)?(e[+-]?\d+)?|[+-]Inf)$/;
/** Spreadsheets also begin a cell after a tab, a line break or, in many countries, a semicolon. */
const FORMULA = /(^|[;\t\r\n])(?=[\s"]*[=+\-@])/g;

/** Labels come from targets. An apostrophe keeps a spreadsheet from running one as a formula. */
function csvCell(cell: string): string {
  const text = NUMBER.test(cell) ? cell : cell.replace(FORMULA, "$1'");
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
