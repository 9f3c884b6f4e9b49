// The parts of Status, their addresses, and the buttons that choose one.
import { address, link, pageOf, replaceAddress, useSearch } from '../app/address';
import { useObservable } from '../app/observable';
import { Choice, type Option } from '../components/choice';
import { FilterField } from '../components/filter-field';

export type View = 'status' | 'queries' | 'limits' | 'pairs' | 'removals' | 'endpoints' | 'config' | 'flags';

/** The views without an address in Prometheus. */
const SHOWN: View[] = ['queries', 'limits', 'pairs', 'removals', 'endpoints'];

const FILTERS = {
  queries: 'Filter queries',
  limits: 'Filter by tenant, rejected metric or budget',
  pairs: 'Filter pairs',
  removals: 'Filter removals',
  endpoints: 'Filter endpoints',
  config: 'Find in the configuration',
  flags: 'Filter flags',
};

export function useView(): { view: View; filter: string } {
  const page = pageOf(useObservable(address));
  const search = useSearch();
  const view =
    page === 'config' || page === 'flags' ? page : (SHOWN.find((one) => one === search.get('show')) ?? 'status');
  return { view, filter: search.get('search') ?? '' };
}

interface ViewToolsProps {
  view: View;
  options: Option<View>[];
  /** Undefined: the view has nothing to filter. */
  filter?: string;
}

export function ViewTools({ view, options, filter }: ViewToolsProps) {
  const show = (next: View, search = '') =>
    replaceAddress(SHOWN.includes(next) ? link('status', { show: next, search }) : link(next, { search }));
  return (
    <div class="tools">
      <Choice<View> name="Part" value={view} options={options} onChange={show} />
      {view !== 'status' && filter !== undefined && (
        <FilterField name={FILTERS[view]} value={filter} onChange={(text) => show(view, text)} />
      )}
    </div>
  );
}
