import { useApi } from '../api/use-api';
import { Failure } from '../components/failure';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { textFilter } from '../components/text-filter';

type Flag = [name: string, value: string, isGiven: boolean];

export function FlagsView({ filter }: { filter: string }) {
  const isNarrow = useNarrowScreen();
  const { response, error } = useApi<Record<string, string>>('status/flags');
  const given = useApi<string[]>('status/flags/given').response?.data ?? [];
  if (!response) return error ? <Failure error={error} subject="flags" /> : null;
  const matches = textFilter(filter);
  const flags = Object.entries(response.data)
    .filter(([name, value]) => matches([`--${name}=${value}`], { [name]: value, [`--${name}`]: value }))
    .map(([name, value]): Flag => [name, value, given.includes(name)])
    .sort(([, , a], [, , b]) => Number(b) - Number(a));
  return (
    <>
      {given.length > 0 && <p class="hint">The flags of the command line come first, in bold.</p>}
      <Rows name="Flags" rows={flags} columns={isNarrow ? NARROW_COLUMNS : COLUMNS} keyOf={([name]) => name} />
      {!flags.length && <p class="hint">No flag matches “{filter}”.</p>}
    </>
  );
}

const COLUMNS: Column<Flag>[] = [
  { id: 'flag', head: 'flag', width: 'minmax(150px, 1fr)', cell: (flag) => <FlagName flag={flag} /> },
  {
    id: 'value',
    head: 'value',
    width: 'minmax(100px, 2fr)',
    cell: ([, value]) => <FlagValue value={value} />,
  },
];

const NARROW_COLUMNS: Column<Flag>[] = [
  {
    id: 'flag',
    head: 'flag',
    width: '1fr',
    cell: (flag) => (
      <span class="two-lines">
        <FlagName flag={flag} />
        <FlagValue value={flag[1]} />
      </span>
    ),
  },
];

function FlagName({ flag: [name, , isGiven] }: { flag: Flag }) {
  return <code title={name}>{isGiven ? <b>--{name}</b> : `--${name}`}</code>;
}

function FlagValue({ value }: { value: string }) {
  return value ? <bdi title={value}>{value}</bdi> : <span class="quiet">not set</span>;
}
