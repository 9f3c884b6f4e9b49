import { useState } from 'preact/hooks';
import { headersFor } from '../api/credentials';
import { ApiError, readEnvelope, send } from '../api/request';
import { useApi } from '../api/use-api';
import { queryLink, withTenants } from '../app/address';
import { CopyButton } from '../components/copy-button';
import { Failure } from '../components/failure';
import { useNarrowScreen } from '../components/narrow-screen';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { textFilter } from '../components/text-filter';
import { formatDuration, formatElapsed } from '../format/duration';
import { formatInteger } from '../format/number';
import { session } from '../tenants/session';
import { linesForDashboard, linesForQuery } from './blocking-lines';
import { Fact } from './server-facts';

interface Query {
  query: string;
  /** `a`, `a|b` or `@all`, while tenants are on. */
  tenant?: string;
  /** The others are those of its slowest request. */
  rangeSeconds?: number;
  stepSeconds?: number;
  client?: string;
  userAgent?: string;
  dashboard?: string;
  panel?: string;
  /** The querier, in a cluster. */
  node?: string;
}

interface Running extends Query {
  id: string;
  seconds: number;
  seriesRead: number;
}

interface Totals extends Query {
  count: number;
  maxSeconds: number;
  totalSeconds: number;
}

interface Queries {
  running: Running[];
  slowest: Totals[];
  frequent: Totals[];
}

const REFRESH_MS = 2e3;

/** The queries of all queriers: those that run, and the slowest and most frequent since their start. */
export function QueriesView({ filter }: { filter: string }) {
  const { response, error } = useApi<Queries>('status/queries', { everyMs: REFRESH_MS });
  const isNarrow = useNarrowScreen();
  const [refusal, setRefusal] = useState('');
  if (!response) return error ? <Failure error={error} subject="list of queries" /> : null;

  const matches = textFilter(filter);
  const shown = <T extends Query>(list: T[]) =>
    list.filter(({ query, client, userAgent, node, tenant, dashboard, panel }) =>
      matches([query, client, userAgent, node], {
        ...(tenant && { tenant }),
        ...(dashboard && { dashboard }),
        ...(panel && { panel }),
      }),
    );
  const { hasTenants, isOperator, chosen } = session.value!;
  const names = hasTenants && (isOperator || chosen.length > 1) ? [TENANT, QUERY] : [QUERY];
  const running = shown(response.data.running);
  const cancel: Column<Running> = {
    id: 'cancel',
    head: <span class="unseen">action</span>,
    width: '60px',
    cell: ({ id }) => (
      <button class="link" onClick={() => cancelQuery(id).then(setRefusal)}>
        Cancel
      </button>
    ),
  };
  const ranking = (name: string, parameter: string, list: Totals[]) => (
    <>
      <h2>{name}</h2>
      <Rows
        name={name}
        parameter={parameter}
        rows={shown(list)}
        columns={isNarrow ? [COUNT, LONGEST, QUERY] : [COUNT, LONGEST, TOTAL, RANGE, ...names]}
        keyOf={({ query, tenant }) => `${tenant} ${query}`}
        initialCount={10}
        detail={details}
      />
    </>
  );
  return (
    <>
      <h2>Running</h2>
      {refusal && (
        <Note tone="bad">
          <b>The query was not cancelled:</b> {refusal}
        </Note>
      )}
      {running.length ? (
        <Rows
          name="Running"
          rows={running}
          columns={isNarrow ? [cancel, ELAPSED, QUERY] : [cancel, ELAPSED, SERIES_READ, RANGE, ...names]}
          keyOf={({ id }) => id}
          detail={details}
        />
      ) : (
        <p class="hint">{filter ? `No running query matches “${filter}”.` : 'No query is running.'}</p>
      )}
      {ranking('Slowest', 'open_slowest', response.data.slowest)}
      {ranking('Most frequent', 'open_frequent', response.data.frequent)}
      <p class="hint">API queries since each querier started, excluding the web UI’s automatic queries.</p>
    </>
  );
}

/** Returns why the server has refused, or an empty text. */
async function cancelQuery(id: string): Promise<string> {
  try {
    const path = `status/queries/${encodeURIComponent(id)}/cancel`;
    const response = await send(`api/v1/${path}`, { method: 'POST', headers: headersFor(path) });
    if (!response.ok) await readEnvelope(response);
    return '';
  } catch (error) {
    if (error instanceof ApiError) return error.message;
    throw error;
  }
}

function details({ query, tenant, rangeSeconds, stepSeconds, client, userAgent, dashboard, panel, node }: Query) {
  const facts = {
    Range: rangeSeconds && formatSeconds(rangeSeconds),
    Step: stepSeconds && formatSeconds(stepSeconds),
    Client: [client, userAgent].filter(Boolean).join(', '),
    Querier: node,
    'Grafana dashboard': dashboard,
    'Grafana panel': panel,
  };
  const run = queryLink(query, { tab: 'table' });
  return (
    <>
      <pre class="rule-expression">{query}</pre>
      <dl class="pairs">
        {Object.entries(facts).map(
          ([name, text]) =>
            !!text && (
              <Fact key={name} name={name}>
                <bdi>{text}</bdi>
              </Fact>
            ),
        )}
      </dl>
      <p>
        <a class="chip" href={tenant ? withTenants(run, tenant) : run}>
          Run it
        </a>
        {tenant && <bdi class="quiet">for {tenant}</bdi>}
      </p>
      <p class="hint">
        To block it, add lines to the tenants file:{' '}
        <CopyButton text={() => linesForQuery(query, tenant)}>Copy for this query</CopyButton>
        {dashboard && (
          <>
            {' · '}
            <CopyButton text={() => linesForDashboard(dashboard, tenant)}>Copy for its dashboard</CopyButton>
          </>
        )}
      </p>
    </>
  );
}

function formatSeconds(seconds: number): string {
  return formatDuration(Math.round(seconds * 1000));
}

function timeColumn<T>(head: string, secondsOf: (row: T) => number): Column<T> {
  return { id: head, head, width: '70px', alignRight: true, cell: (row) => formatElapsed(secondsOf(row) * 1000) };
}

const TENANT: Column<Query> = {
  id: 'tenant',
  head: 'tenant',
  width: '160px',
  cell: ({ tenant }) => <bdi title={tenant}>{tenant}</bdi>,
};
const RANGE: Column<Query> = {
  id: 'range',
  head: 'range / step',
  width: '110px',
  cell: ({ rangeSeconds, stepSeconds = 0 }) =>
    rangeSeconds ? `${formatSeconds(rangeSeconds)} / ${formatSeconds(stepSeconds)}` : 'instant',
};
const QUERY: Column<Query> = {
  id: 'query',
  head: 'query',
  width: 'minmax(100px, 1fr)',
  cell: ({ query }) => <code>{query}</code>,
};
const COUNT: Column<Totals> = {
  id: 'count',
  head: 'count',
  width: '60px',
  alignRight: true,
  cell: ({ count }) => formatInteger(count),
};
const SERIES_READ: Column<Running> = {
  id: 'series',
  head: 'series read',
  width: '90px',
  alignRight: true,
  cell: ({ seriesRead }) => formatInteger(seriesRead),
};
const ELAPSED = timeColumn<Running>('for', ({ seconds }) => seconds);
const LONGEST = timeColumn<Totals>('longest', ({ maxSeconds }) => maxSeconds);
const TOTAL = timeColumn<Totals>('total', ({ totalSeconds }) => totalSeconds);
