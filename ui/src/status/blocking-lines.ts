import { scalar } from '../format/yaml';
import { ALL_TENANTS } from '../tenants/tenant-choice';

/** The server lists only the first 2,048 bytes of a query, and cuts no character. */
const CUT_BYTES_MIN = 2045;

/** The lines of the tenants file that block a query. `tenant` is `a` or `a|b`; one of them is enough. */
export function linesForQuery(query: string, tenant?: string): string {
  const isCut = new TextEncoder().encode(query).length >= CUT_BYTES_MIN;
  const prefix = query.trim().replace(/[\\.+*?()|[\]{}^$]/g, '\\$&');
  return lines(isCut ? [`pattern: ${scalar(`${prefix}.*`)}`, 'regex: true'] : [`pattern: ${scalar(query)}`], tenant);
}

/** The same for all queries of a dashboard of Grafana. */
export function linesForDashboard(dashboard: string, tenant?: string): string {
  return lines([`dashboard: ${scalar(dashboard)}`], tenant);
}

function lines(keys: string[], tenant?: string): string {
  if (tenant === ALL_TENANTS) return lines(keys);
  const path = tenant
    ? ['tenants', scalar(tenant.split('|')[0]!), 'extra_blocked_queries']
    : ['defaults', 'blocked_queries'];
  const indent = (depth: number) => '  '.repeat(depth);
  const entry = [...keys, 'reason: too slow'].map((key, n) => `${indent(path.length)}${n ? ' ' : '-'} ${key}\n`);
  return [...path.map((key, depth) => `${indent(depth)}${key}:\n`), ...entry].join('');
}
