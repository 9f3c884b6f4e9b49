import { State } from '../components/state';
import type { ClusterNode } from './cluster-status';

/** In the order in which people ask for them. */
const ROLES: [role: string, task: string][] = [
  ['ingester', 'stores recent samples'],
  ['ruler', 'coordinates the cluster, evaluates rules'],
  ['querier', 'answers queries'],
  ['distributor', 'receives remote write'],
  ['scraper', 'scrapes targets'],
  ['store', 'reads the bucket'],
  ['compactor', 'compacts and expires blocks'],
];

/** Roles by zones: a row with nodes in one column only does not survive the loss of that zone. */
export function NodeTable({ nodes }: { nodes: ClusterNode[] }) {
  const zones = [...new Set(nodes.map(({ zone }) => zone))].sort();
  const roles = ROLES.filter(([role]) => nodes.some((node) => node.roles.includes(role)));
  return (
    <table class="node-table">
      <thead>
        <tr>
          <td />
          {zones.map((zone) => (
            <th key={zone} scope="col">
              {zone || 'no zone'}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {roles.map(([role, task]) => (
          <tr key={role}>
            <th scope="row">
              {role} <small>{task}</small>
            </th>
            {zones.map((zone) => (
              <td key={zone} data-zone={zone}>
                {nodes
                  .filter((node) => node.zone === zone && node.roles.includes(role))
                  .sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }))
                  .map((node) => (
                    <Node key={node.incarnation} node={node} />
                  ))}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}

function Node({ node: { name, address, state, drained } }: { node: ClusterNode }) {
  const isUp = state === 'up';
  const toneIfAway = drained ? 'none' : state === 'unknown' ? 'unknown' : 'bad';
  return (
    <span title={address}>
      <State tone={isUp ? 'ok' : toneIfAway}>{isUp ? name : `${name} ${drained ? 'drained' : state}`}</State>
    </span>
  );
}
