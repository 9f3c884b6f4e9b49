import { useApi } from '../api/use-api';
import { Headline } from '../components/headline';
import { Note } from '../components/note';
import { DeviceSettings } from './device-settings';
import { Licenses } from './licenses';
import { LimitsView } from './limits-view';
import { pairsOption, PairsView, type Pairs } from './pairs-view';
import { QueriesView } from './queries-view';
import { useView, ViewTools, type View } from './status-views';

const OF_OPERATORS: Partial<Record<View, string>> = {
  config: 'The configuration is',
  flags: 'Flags are',
  endpoints: 'Endpoints are',
};

/** Status for a caller who is no operator: the limits, queries and pairs of the chosen tenants. */
export function TenantStatus({ chosen }: { chosen: string[] }) {
  const { view: named, filter } = useView();
  const view = named === 'queries' || named === 'pairs' ? named : 'limits';
  const pairs = useApi<Pairs>('status/pairs');
  return (
    <>
      {OF_OPERATORS[named] && <Note>{OF_OPERATORS[named]} for operators.</Note>}
      <Headline>
        Status of <bdi>{chosen.length > 1 ? `${chosen.length} tenants` : chosen[0]}</bdi>
      </Headline>
      <ViewTools
        view={view}
        options={[{ id: 'limits', label: 'Limits' }, { id: 'queries', label: 'Queries' }, ...pairsOption(pairs, view)]}
        filter={view === 'limits' ? undefined : filter}
      />
      {view === 'queries' && <QueriesView filter={filter} />}
      {view === 'pairs' && <PairsView pairs={pairs} filter={filter} />}
      {view === 'limits' && (
        <>
          <LimitsView filter="" />
          <DeviceSettings />
          <Licenses />
        </>
      )}
    </>
  );
}
