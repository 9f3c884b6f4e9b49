// Three servers with samples: one that trusts the header, one that requires credentials, and one with pairs only.
import { createHash } from 'node:crypto';
import { Narthex } from './narthex.mjs';
import { until } from './page-test.mjs';
import { remoteWrite } from './remote-write.mjs';

export const TOKENS = {
  operator: 'token-of-an-operator',
  a: 'token-of-team-a',
  b: 'token-of-team-b',
  sender: 'token-that-only-writes',
};
export const OPERATOR = { username: 'alice', password: 'secret' };
export const ODD_TEXT = '<img src=x onerror=alert(1)>';
export const ODD_TENANT = "o'neil(*)!";

const USERS = 'basic_auth_users: { alice: $2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW }';

const token = (name, rights) => ({ name, sha256: createHash('sha256').update(TOKENS[name]).digest('hex'), rights });

const TEAMS = {
  'team-a': {
    tokens: [token('a', ['read', 'write']), token('sender', ['write'])],
    max_series: 100,
    max_samples_per_second: 5000,
    retention: '30d',
    ha_pairs: { enabled: true },
  },
  'team-b': { tokens: [token('b', ['read', 'write'])], max_series: 10 },
};

export async function startTenantServers() {
  const more = Array.from({ length: 996 }, (_, i) => [`shop-${i}`, {}]);
  const tenants = { ...TEAMS, [ODD_TENANT]: {}, ...Object.fromEntries(more) };
  const [trusting, closed, pairsOnly] = await Promise.all([
    start({ enabled: true, trust_header: true, operator_tokens: [token('operator', ['read', 'admin'])], tenants }),
    start({ enabled: true, require_tenant: true, tenants: TEAMS }, USERS),
    start({ defaults: { ha_pairs: { enabled: true } } }),
  ]);
  return { trusting, closed, pairsOnly };
}

export async function writeSamples({ trusting, closed, pairsOnly }) {
  const [a, b] = [TOKENS.a, TOKENS.b].map((text) => ({ authorization: `Bearer ${text}` }));
  const write = ({ api }, series, headers) => until(async () => (await remoteWrite(api, series, headers)).ok);
  const ofTeam = (fruit) => [
    [{ __name__: `sold_${fruit}` }, 1],
    [{ __name__: 'stock', fruit }, 2],
  ];
  const ofPair = [[{ __name__: 'paired', cluster: ODD_TEXT, __replica__: 'prom-0' }, 1]];
  await Promise.all([
    ...[trusting, closed].flatMap((server) => [
      write(server, ofTeam('apples'), a),
      write(server, ofTeam('bananas'), b),
      write(server, ofPair, a),
    ]),
    write(trusting, ofTeam('olives'), { 'x-scope-orgid': ODD_TENANT }),
    write(trusting, ofTeam('dates')),
    write(pairsOnly, ofPair),
  ]);
  const flood = Array.from({ length: 50 }, (_, id) => [{ __name__: 'requests', job: ODD_TEXT, id: String(id) }, 1]);
  await remoteWrite(trusting.api, flood, b);
}

function start(file, users) {
  return Narthex.start({
    configuration: () => '',
    files: { 'tenants.yml': JSON.stringify(file, null, 1), ...(users && { 'web.yml': users }) },
    flags: ['--tenants.file=tenants.yml', ...(users ? ['--web.config.file=web.yml'] : [])],
    headers: users && { authorization: `Basic ${btoa(`${OPERATOR.username}:${OPERATOR.password}`)}` },
  });
}
