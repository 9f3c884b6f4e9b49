import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { State } from '../components/state';
import { formatDuration, formatElapsed } from '../format/duration';
import { formatInteger } from '../format/number';
import { RuleRows } from './rule-rows';
import {
  countAlerts,
  isBroken,
  isFiring,
  isPending,
  isUnevaluated,
  listRules,
  readsNothing,
  type RuleGroup,
} from './rules-response';

/** All rules, by group; groups with a problem first. */
export function GroupRows({ groups }: { groups: RuleGroup[] }) {
  const isNarrow = useNarrowScreen();
  const rank = ({ rules }: RuleGroup) =>
    rules.some(isBroken) ? 0 : rules.some(isFiring) ? 1 : rules.some(isPending) ? 2 : 3;
  return (
    <Rows
      name="Rule groups"
      parameter="open_group"
      rows={groups.toSorted((a, b) => rank(a) - rank(b))}
      columns={isNarrow ? [STATE, NAME, RULES] : [STATE, NAME, RULES, FILE, INTERVAL, DURATION]}
      keyOf={({ file, name }) => `${file} ${name}`}
      initialCount={100}
      unit="groups"
      detail={(group) => <RuleRows rules={listRules([group])} />}
    />
  );
}

const STATE: Column<RuleGroup> = {
  id: 'state',
  head: 'state',
  width: '100px',
  cell: ({ rules }) => {
    const broken = rules.filter(isBroken).length;
    const firing = countAlerts(rules, 'firing');
    if (broken) return <State tone="warn">{broken} broken</State>;
    if (firing) return <State tone="bad">{firing} firing</State>;
    const pending = countAlerts(rules, 'pending');
    if (pending) return <State tone="wait">{pending} pending</State>;
    if (rules.some(isUnevaluated)) return <State tone="none">Not run yet</State>;
    const empty = rules.filter(readsNothing).length;
    return empty ? <State tone="none">{empty} empty</State> : <State tone="ok">Ok</State>;
  },
};

const NAME: Column<RuleGroup> = {
  id: 'group',
  head: 'group',
  width: 'minmax(100px, 2fr)',
  cell: ({ name }) => <bdi title={name}>{name}</bdi>,
};

const RULES: Column<RuleGroup> = {
  id: 'rules',
  head: 'rules',
  width: '48px',
  alignRight: true,
  cell: ({ rules }) => formatInteger(rules.length),
};

const FILE: Column<RuleGroup> = {
  id: 'file',
  head: 'file',
  width: 'minmax(60px, 2fr)',
  cell: ({ file }) => (
    <bdi class="quiet" title={file}>
      {file.split('/').pop()}
    </bdi>
  ),
};

const INTERVAL: Column<RuleGroup> = {
  id: 'interval',
  head: 'interval',
  width: '70px',
  alignRight: true,
  cell: ({ interval }) => formatDuration(interval * 1000),
};

/** Red if the group hardly keeps up with its interval. */
const DURATION: Column<RuleGroup> = {
  id: 'duration',
  head: 'duration',
  width: '80px',
  alignRight: true,
  cell: ({ evaluationTime, interval }) => (
    <span class={evaluationTime > 0.8 * interval ? 'bad' : undefined}>{formatElapsed(evaluationTime * 1000)}</span>
  ),
};
