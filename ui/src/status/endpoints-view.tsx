import type { Labels } from '../api/types';
import { Ago } from '../components/ago';
import { LabelList } from '../components/label-list';
import { useNarrowScreen } from '../components/narrow-screen';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { State, type Tone } from '../components/state';
import { textFilter } from '../components/text-filter';
import { formatBytes, formatCount, formatInteger } from '../format/number';
import { formatDateTime } from '../format/time';

type Health = 'down' | 'dropped' | 'unknown' | 'up';

interface Listed {
  name: string;
  health: Health;
  group: string | null;
  lastCheck: string;
  lastError: string | null;
  labelSets: Labels[];
  /** Milliseconds since 1970; null if open or unknown. */
  minTime: number | null;
  maxTime: number | null;
  calls: number;
  failures: number;
  series: number;
  bytes: number;
}

/** `/api/v1/stores`: the endpoints by their kind. */
export type Stores = Record<string, Listed[]>;

export interface Endpoint extends Listed {
  kind: string;
}

/** The worst comes first. */
const TONES: Record<Health, Tone> = { down: 'bad', dropped: 'bad', unknown: 'wait', up: 'ok' };

export function listEndpoints(stores: Stores): Endpoint[] {
  const rank = ({ health }: Endpoint) => Object.keys(TONES).indexOf(health);
  return Object.entries(stores)
    .flatMap(([kind, list]) => list.map((endpoint) => ({ ...endpoint, kind: kind.replace('_', ' ') })))
    .sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name, 'en', { numeric: true }));
}

export function isFailing({ health }: Endpoint): boolean {
  return TONES[health] === 'bad';
}

/** The other systems that queries of this process read. */
export function EndpointsView({ endpoints, filter }: { endpoints: Endpoint[]; filter: string }) {
  const isNarrow = useNarrowScreen();
  if (!endpoints.length) {
    return (
      <p class="hint">
        No endpoint is known. With <code>--endpoint</code> or <code>remote_read</code>, queries also read other systems.
      </p>
    );
  }
  const matches = textFilter(filter);
  const rows = endpoints.filter(({ name, kind, health, group, lastError, labelSets }) =>
    matches([name, group, lastError], { state: health, kind }, ...labelSets),
  );
  if (!rows.length) return <p class="hint">No endpoint matches “{filter}”.</p>;
  const errors = endpoints.some(({ lastError }) => lastError) ? [ERROR] : [];
  return (
    <>
      <Rows
        name="Endpoints"
        parameter="open_row"
        unit="endpoints"
        rows={rows}
        columns={isNarrow ? [HEALTH, NAME] : [HEALTH, NAME, KIND, LABELS, TIME, ...errors]}
        keyOf={({ kind, group, name }) => `${kind} ${group} ${name}`}
        detail={(endpoint) => <EndpointDetails endpoint={endpoint} />}
      />
      <p class="hint">As this process sees them. Each querier has its own list.</p>
    </>
  );
}

function EndpointDetails({ endpoint }: { endpoint: Endpoint }) {
  const { name, kind, group, lastError, labelSets, calls, failures, series, bytes } = endpoint;
  const answeredMs = Date.parse(endpoint.lastCheck);
  return (
    <>
      {lastError && (
        <Note tone={isFailing(endpoint) ? 'bad' : 'warn'}>
          <b>Last error:</b> <code>{lastError}</code>
        </Note>
      )}
      <p>
        <code>{name}</code> ({kind}
        {group && `, group ${group}`}).{' '}
        {answeredMs > 0 ? (
          <>
            Last answer <Ago ms={answeredMs} />.
          </>
        ) : (
          'It has not responded yet.'
        )}
      </p>
      <p>Time range: {describeTime(endpoint)}.</p>
      <p class="quiet">
        {formatCount(calls, 'call')}, of which {formatInteger(failures)} failed, returned{' '}
        {formatCount(series, 'series', 'series')} in {formatBytes(bytes)}.
      </p>
      {labelSets.length > 0 && <h3>External labels</h3>}
      {labelSets.map((labels, index) => (
        <p key={index}>
          <LabelList labels={labels} />
        </p>
      ))}
    </>
  );
}

/** An endpoint without samples announces times at the ends of the number range. */
const TIME_MAX_MS = Date.UTC(9999, 0);

function describeTime({ minTime, maxTime }: Endpoint): string {
  if (minTime !== null && (minTime > TIME_MAX_MS || (maxTime !== null && minTime > maxTime))) return 'no samples';
  const [from, to] = [minTime, maxTime].map((ms) =>
    ms === null || ms <= 0 || ms > TIME_MAX_MS ? undefined : formatDateTime(ms).slice(0, -3),
  );
  if (from && to) return `${from} to ${to}`;
  if (from) return `since ${from}`;
  return to ? `until ${to}` : 'any time';
}

const HEALTH: Column<Endpoint> = {
  id: 'health',
  head: 'state',
  width: '90px',
  cell: ({ health }) => <State tone={TONES[health]}>{health}</State>,
};
const NAME: Column<Endpoint> = { id: 'name', head: 'endpoint', width: 'minmax(100px, 2fr)', cell: ({ name }) => name };
const KIND: Column<Endpoint> = { id: 'kind', head: 'kind', width: '100px', cell: ({ kind }) => kind };
const LABELS: Column<Endpoint> = {
  id: 'labels',
  head: 'labels',
  width: 'minmax(0, 2fr)',
  cell: ({ labelSets }) => (
    <>
      <LabelList labels={labelSets[0] ?? {}} />
      {labelSets.length > 1 && <span class="quiet"> and {formatInteger(labelSets.length - 1)} more</span>}
    </>
  ),
};
const TIME: Column<Endpoint> = { id: 'time', head: 'time range', width: 'minmax(0, 290px)', cell: describeTime };
const ERROR: Column<Endpoint> = {
  id: 'error',
  head: 'last error',
  width: 'minmax(0, 2fr)',
  cell: ({ lastError }) => lastError,
};
