import { address, link, pageOf, replaceAddress, useSearch } from '../app/address';
import { useObservable } from '../app/observable';
import { serverHealth } from '../app/server-health';
import { useApi } from '../api/use-api';
import { Choice, type Option } from '../components/choice';
import { Failure } from '../components/failure';
import { FilterField } from '../components/filter-field';
import { Note } from '../components/note';
import { formatElapsed } from '../format/duration';
import { ProblemReport } from '../problems/problem-views';
import { problems } from '../problems/problems';
import { ConfigurationView } from './configuration-view';
import { DeviceSettings } from './device-settings';
import { EndpointsView, isFailing, listEndpoints, type Stores } from './endpoints-view';
import { FlagsView } from './flags-view';
import { Licenses } from './licenses';
import { QueriesView } from './queries-view';
import { ServerFacts, type BuildInfo, type RuntimeInfo } from './server-facts';

type View = 'status' | 'queries' | 'endpoints' | 'config' | 'flags';

/** The views without an address in Prometheus. */
const SHOWN: View[] = ['queries', 'endpoints'];

const FILTERS = {
  queries: 'Filter queries',
  endpoints: 'Filter endpoints',
  config: 'Find in the configuration',
  flags: 'Filter flags',
};

const REFRESH_MS = 15e3;

/** The server itself. What does not work comes first. */
export function StatusPage() {
  const page = pageOf(useObservable(address));
  const search = useSearch();
  const view: View =
    page === 'config' || page === 'flags' ? page : (SHOWN.find((one) => one === search.get('show')) ?? 'status');
  const filter = search.get('search') ?? '';
  const { answersQueries } = useObservable(serverHealth);
  const build = useApi<BuildInfo>('status/buildinfo');
  const runtime = useApi<RuntimeInfo>('status/runtimeinfo', { everyMs: REFRESH_MS });
  const stores = useApi<Stores>('stores', { everyMs: answersQueries ? REFRESH_MS : undefined });
  const list = useObservable(problems);
  if (!runtime.response) {
    return runtime.error ? <Failure error={runtime.error} subject="status" /> : <div class="blank" />;
  }

  const { serverTime, startTime } = runtime.response.data;
  const endpoints = listEndpoints(stores.response?.data ?? {});
  const endpointsOption: Option<View> = {
    id: 'endpoints',
    label: 'Endpoints',
    count: endpoints.length,
    tone: endpoints.some(isFailing) ? 'bad' : undefined,
  };
  const show = (next: View, search = '') =>
    replaceAddress(SHOWN.includes(next) ? link('status', { show: next, search }) : link(next, { search }));
  return (
    <>
      <ProblemReport list={list}>
        Running for {formatElapsed(Date.parse(serverTime) - Date.parse(startTime))}.
      </ProblemReport>
      <ClockDifference serverTime={serverTime} receivedMs={runtime.receivedMs!} />
      <div class="tools">
        <Choice<View>
          name="Part"
          value={view}
          options={[
            { id: 'status', label: 'Server' },
            ...(answersQueries ? [{ id: 'queries' as const, label: 'Queries' }] : []),
            ...(endpoints.length || view === 'endpoints' ? [endpointsOption] : []),
            { id: 'config', label: 'Configuration' },
            { id: 'flags', label: 'Flags' },
          ]}
          onChange={show}
        />
        {view !== 'status' && <FilterField name={FILTERS[view]} value={filter} onChange={(text) => show(view, text)} />}
      </div>
      {view === 'queries' && <QueriesView filter={filter} />}
      {view === 'endpoints' && stores.error && <Failure error={stores.error} subject="list of endpoints" />}
      {view === 'endpoints' && stores.response && <EndpointsView endpoints={endpoints} filter={filter} />}
      {view === 'config' && <ConfigurationView filter={filter} />}
      {view === 'flags' && <FlagsView filter={filter} />}
      {view === 'status' && (
        <>
          <ServerFacts build={build.response?.data} runtime={runtime.response.data} />
          <DeviceSettings />
          <Licenses />
        </>
      )}
    </>
  );
}

const DIFFERENCE_MAX_MS = 30e3;

/** The server's clock and that of this device. */
function ClockDifference({ serverTime, receivedMs }: { serverTime: string; receivedMs: number }) {
  const differenceMs = Math.abs(Date.parse(serverTime) - receivedMs);
  if (!(differenceMs > DIFFERENCE_MAX_MS)) return null;
  return (
    <Note tone="warn">
      The clocks of the server and of this device differ by {formatElapsed(differenceMs)}. Ranges that end now look
      shifted.
    </Note>
  );
}
