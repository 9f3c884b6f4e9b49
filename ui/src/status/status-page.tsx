import { useObservable } from '../app/observable';
import { serverHealth } from '../app/server-health';
import { useApi } from '../api/use-api';
import type { Option } from '../components/choice';
import { Failure } from '../components/failure';
import { Headline } from '../components/headline';
import { Note } from '../components/note';
import { formatElapsed } from '../format/duration';
import { ProblemBanner } from '../problems/problem-banner';
import { ProblemReport } from '../problems/problem-views';
import { problems } from '../problems/problems';
import { session } from '../tenants/session';
import { ConfigurationView } from './configuration-view';
import { DeviceSettings } from './device-settings';
import { EndpointsView, isFailing, listEndpoints, type Stores } from './endpoints-view';
import { FlagsView } from './flags-view';
import { Licenses } from './licenses';
import { LimitsView } from './limits-view';
import { pairsOption, PairsView, type Pairs } from './pairs-view';
import { QueriesView } from './queries-view';
import { removalsOption, RemovalsView, type Removals } from './removals-view';
import { ServerFacts, type BuildInfo, type RuntimeInfo } from './server-facts';
import { useView, ViewTools, type View } from './status-views';
import { TenantStatus } from './tenant-status';

export function StatusPage() {
  const { isOperator, chosen } = session.value!;
  return isOperator ? <ServerStatus /> : <TenantStatus chosen={chosen} />;
}

/** The server itself. What does not work comes first. */
function ServerStatus() {
  const { view, filter } = useView();
  const { answersQueries } = useObservable(serverHealth);
  const build = useApi<BuildInfo>('status/buildinfo');
  const runtime = useApi<RuntimeInfo>('status/runtimeinfo');
  const stores = useApi<Stores>('stores');
  const pairs = useApi<Pairs>('status/pairs');
  const removals = useApi<Removals>('status/removals');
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
  const options: Option<View>[] = [
    { id: 'status', label: 'Server' },
    ...(answersQueries ? [{ id: 'queries' as const, label: 'Queries' }] : []),
    ...(answersQueries || view === 'limits' ? [{ id: 'limits' as const, label: 'Limits' }] : []),
    ...pairsOption(pairs, view),
    ...removalsOption(removals, view),
    ...(endpoints.length || view === 'endpoints' ? [endpointsOption] : []),
    { id: 'config', label: 'Configuration' },
    { id: 'flags', label: 'Flags' },
  ];
  return (
    <>
      {/* Many tenants can have many problems, which would push these two tables off the screen. */}
      {view === 'limits' || view === 'pairs' ? (
        <>
          <ProblemBanner list={list} />
          <Headline>{view === 'limits' ? 'Limits' : 'HA pairs'}</Headline>
        </>
      ) : (
        <ProblemReport list={list}>
          Running for {formatElapsed(Date.parse(serverTime) - Date.parse(startTime))}.
        </ProblemReport>
      )}
      <ClockDifference serverTime={serverTime} receivedMs={runtime.receivedMs!} />
      <ViewTools view={view} options={options} filter={filter} />
      {view === 'limits' && <LimitsView filter={filter} />}
      {view === 'pairs' && <PairsView pairs={pairs} filter={filter} />}
      {view === 'removals' && <RemovalsView removals={removals} filter={filter} />}
      {view === 'queries' && <QueriesView filter={filter} />}
      {view === 'endpoints' && !stores.response && stores.error && (
        <Failure error={stores.error} subject="list of endpoints" />
      )}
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
