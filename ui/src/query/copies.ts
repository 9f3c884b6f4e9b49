// A query in the forms in which people take it elsewhere.
import { headersFor } from '../api/credentials';
import { formatExact } from '../format/number';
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

const NUMBER = /^-?\d+(\.\d+)?(e[+-]?\d+)?$/;
/** Spreadsheets also begin a cell after a tab, a line break or, in many countries, a semicolon. */
const FORMULA = /(^|[;\t\r\n])(?=[\s"]*[=+\-@])/g;

/** Labels come from targets. An apostrophe keeps a spreadsheet from running one as a formula. */
function csvCell(cell: string): string {
  const text = NUMBER.test(cell) ? cell : cell.replace(FORMULA, "$1'");
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

export function alertingRule(expression: string): string {
  return `- alert: NameIt
  expr: ${JSON.stringify(expression)}
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: "{{ $labels.instance }}: {{ $value }}"
`;
}
