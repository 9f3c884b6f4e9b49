import type { Loaded } from '../api/use-api';
import type { Option } from '../components/choice';
import { Failure } from '../components/failure';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { textFilter } from '../components/text-filter';
import { formatBytes, formatCount, formatInteger } from '../format/number';
import { formatDateTime } from '../format/time';
import { session } from '../tenants/session';
import type { View } from './status-views';

interface Removal {
  block: string;
  tenant: string;
  reason: 'age' | 'series' | 'size';
  setting: string;
  mint: number;
  maxt: number;
  bytes: number;
  at: number;
}

interface Deletion {
  tenant: string;
  selector: string;
  blocks: number;
  state: 'hidden' | 'recent' | 'erased';
}

/** What `status/removals` answers. */
export interface Removals {
  delay: string;
  announced: Removal[];
  announcedCount: number;
  removed: Removal[];
  deletions: Deletion[];
}

/** On a narrow screen, each pair of texts shares a cell. */
interface Row {
  key: string;
  what: [string, string];
  state: [string, string];
}

/** The button of this view. A process that removes nothing has none. */
export function removalsOption({ response }: Loaded<Removals>, view: View): Option<View>[] {
  const data = response?.data;
  const hasAny = data && data.announcedCount + data.removed.length + data.deletions.length > 0;
  return hasAny || view === 'removals' ? [{ id: 'removals', label: 'Removals', count: data?.announcedCount }] : [];
}

/** What the retention is going to remove, the deletions in force, and what was removed lately. */
export function RemovalsView({
  removals: { response, error },
  filter,
}: {
  removals: Loaded<Removals>;
  filter: string;
}) {
  const columns = useNarrowScreen() ? NARROW_COLUMNS : COLUMNS;
  if (!response && error?.status === 404)
    return <p class="hint">This process removes no blocks. Open the web UI of a compactor.</p>;
  if (!response) return error ? <Failure error={error} subject="list of removals" /> : null;
  const { delay, announced, announcedCount, removed, deletions } = response.data;
  const matches = textFilter(filter);
  const rows = [
    ...announced.map((one) => removalRow(one, 'goes')),
    ...deletions.map(deletionRow),
    ...removed.map((one) => removalRow(one, 'removed')).reverse(),
  ].filter(({ key, what, state }) => matches([key, ...what, ...state]));
  return (
    <>
      {rows.length ? (
        <Rows
          name="Removals"
          parameter="open_row"
          unit="removals"
          rows={rows}
          columns={columns}
          keyOf={({ key }) => key}
          detail={detail}
        />
      ) : (
        <p class="hint">{filter ? `No removal matches “${filter}”.` : 'No removal is announced.'}</p>
      )}
      <p class="hint">
        {announcedCount > announced.length &&
          `${formatInteger(announcedCount - announced.length)} more are announced. `}
        A removal is announced {delay} ahead. To stop it, correct its setting. To skip the delay, run{' '}
        <code>narthex tool removals --now</code>.
      </p>
    </>
  );
}

function removalRow({ block, tenant, reason, setting, mint, maxt, bytes, at }: Removal, verb: string): Row {
  const part = reason === 'series' ? 'some series' : formatBytes(bytes);
  return {
    key: `${verb} ${block} ${setting}`,
    what: [`${formatDateTime(mint)} to ${formatDateTime(maxt)}`, ofTenant(tenant, `${part} of block ${block}`)],
    state: [`${verb} ${formatDateTime(at)}`, `by ${setting}`],
  };
}

function deletionRow({ tenant, selector, blocks, state }: Deletion, index: number): Row {
  const states: Record<Deletion['state'], Row['state']> = {
    hidden: ['hidden', `still in ${formatCount(blocks, 'block')}`],
    recent: ['hidden', 'in no block, but ingesters may have recent samples'],
    erased: ['erased', 'in no block'],
  };
  return { key: `deletion ${index}`, what: [selector, ofTenant(tenant, 'deletion')], state: states[state] };
}

function ofTenant(tenant: string, text: string): string {
  return session.value?.hasTenants ? `${tenant}: ${text}` : text;
}

function detail({ what, state }: Row) {
  return <p>{[...what, ...state].join(', ')}</p>;
}

const COLUMNS = ['samples', 'what', 'state', 'why'].map((head, index): Column<Row> => ({
  id: head,
  head,
  width: index % 3 ? 'minmax(80px, 2fr)' : 'minmax(80px, 3fr)',
  cell: ({ what, state }) => <bdi>{[...what, ...state][index]}</bdi>,
}));

const NARROW_COLUMNS = (['what', 'state'] as const).map((id): Column<Row> => ({
  id,
  head: id === 'what' ? 'samples' : 'state',
  width: 'minmax(80px, 1fr)',
  cell: (row) => (
    <span class="two-lines">
      <bdi>{row[id][0]}</bdi>
      <small>{row[id][1]}</small>
    </span>
  ),
}));
