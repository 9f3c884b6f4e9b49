// A query in the forms in which people take it elsewhere.
import { headersFor } from '../api/credentials';
import { BACKGROUND } from '../api/request';
import type { Labels } from '../api/types';
import { formatExact } from '../format/number';
import type { Answer } from './answer/answer';
import type { RangeData } from './answer/range-data';
import type { SeriesTable } from './answer/series-table';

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
