// What a page has to bear, and states that a real server reaches only with effort: before an API that is made up.
import assert from 'node:assert/strict';
import { longestTaskMs } from './lab/main-thread.mjs';
import { DESKTOP, describePage, isWiderThanScreen, PHONE, queryPath, see, seeGraph } from './lab/page-test.mjs';
import { clusterWithLostIngester, JUMPING_POD, manyRules, manySeries, manyTargets } from './lab/stub-server.mjs';
import { rules, startStubServer } from './lab/stub-server.mjs';

/** Longer blocks of the main thread are felt while typing and scrolling. */
const BLOCK_MS_MAX = 500;

let alerts = rules;
let cluster = clusterWithLostIngester;
let isStarting = false;
const explanation = {
  parts: [
    { from: 0, to: 24, depth: 0, kind: 'aggregation', series: 1, samples: 2000, seconds: 0.012 },
    {
      from: 4,
      to: 23,
      depth: 1,
      kind: 'selector',
      series: 2000,
      samples: 2000,
      nodes: [{ name: 'ingester-1', series: 2000, samples: 2000, seconds: 0.004 }],
    },
  ],
};
const buckets = [
  [0, '0.25', '0.5', '3'],
  [0, '0.5', '1', '4'],
];
const histogram = {
  resultType: 'vector',
  result: [{ metric: { __name__: 'latency_seconds' }, histogram: [0, { count: '7', sum: '3.5', buckets }] }],
};
const alertmanagers = { activeAlertmanagers: [], droppedAlertmanagers: [] };
const removal = {
  block: '01HZZZ',
  tenant: 'anonymous',
  reason: 'age',
  setting: 'storage.tsdb.retention.time of 15d',
  mint: 0,
  maxt: 7_200_000,
  bytes: 4096,
  at: 1e12,
};
const removals = {
  delay: '1d',
  announced: [removal],
  announcedCount: 3,
  removed: [{ ...removal, reason: 'series' }],
  deletions: [{ tenant: 'anonymous', selector: '{user="x"}', blocks: 2, state: 'hidden' }],
};

async function start() {
  const series = manySeries(10_000);
  const routes = {
    ...series,
    query: (parameters) => (parameters.get('query') === 'latency_seconds' ? histogram : series.query(parameters)),
    alertmanagers: () => alertmanagers,
    explain: () => explanation,
    rules: () => alerts(),
    targets: manyTargets,
    'status/removals': () => removals,
    'status/runtimeinfo': () => ({ startTime: new Date(0).toISOString(), serverTime: new Date().toISOString() }),
    'status/cluster': () => cluster(),
  };
  const server = await startStubServer(routes, { isStarting: () => isStarting });
  server.url = `http://127.0.0.1:${server.address().port}/`;
  return server;
}

const check = describePage(start, (server) => {
  server.close();
  server.closeAllConnections();
});

check('draws 10,000 series, finds the one that jumps, and is never blocked', async (page, { url }) => {
  const longest = await longestTaskMs(page, async () => {
    await page.goto(url + queryPath('pod_latency_seconds', { step_input: '30' }));
    await see(page, /^10,000 series in/);
    await seeGraph(page);
    await page.getByRole('button', { name: 'Find outliers' }).click();
    await see(page, 'furthest from the median');
    const [first] = await page.locator('.body .row').allTextContents();
    assert.match(first, new RegExp(`checkout-${JUMPING_POD}`));
  });
  assert.ok(longest < BLOCK_MS_MAX, `the page was blocked for ${longest} ms`);
});

check('lists 3,000 targets by cause, and filters them while typing', async (page, { url }) => {
  const longest = await longestTaskMs(page, async () => {
    await page.goto(`${url}targets`);
    await see(page, '50 of 3,000 targets are down.');
    await page.getByRole('row', { name: /Timeout/ }).waitFor();
    assert.equal(await page.getByText('Scraped twice').count(), 0);
    await page.locator('.filter').pressSequentially('zone=zone-b host-0001', { delay: 20 });
    await page.waitForFunction(() => document.querySelectorAll('.body .row').length === 1);
    assert.equal(await page.inputValue('.filter'), 'zone=zone-b host-0001');
  });
  assert.ok(longest < BLOCK_MS_MAX, `the page was blocked for ${longest} ms`);
});

check('shows what is firing, since when, and the rule that cannot fire', async (page, { url }) => {
  alerts = rules;
  await page.goto(`${url}alerts`);
  await see(page, '7 alerts are firing.');
  await see(page, 'Alerts are not sent: no Alertmanager is known.');
  await page.getByRole('row', { name: /InstanceDown/ }).click();
  await page.getByRole('link', { name: 'Graph with its limit' }).waitFor();
  await page.getByRole('button', { name: /^1 rule cannot be evaluated/ }).click();
  await page.getByRole('row', { name: /broken:many_to_many/ }).click();
  await see(page, 'This rule cannot be evaluated.');
});

check('keeps every letter in the filter of 400 rules', async (page, { url }) => {
  alerts = manyRules;
  await page.goto(`${url}rules`);
  await see(page, '40 alerts are firing.');
  await page.locator('.filter').pressSequentially('mysqlSlow143', { delay: 10 });
  await page.waitForFunction(() => document.querySelectorAll('.body .row').length === 1);
  assert.equal(await page.inputValue('.filter'), 'mysqlSlow143');
});

check('says in one sentence that rules are not evaluated', async (page, { url }) => {
  alerts = () => undefined;
  await page.goto(`${url}alerts`);
  await see(page, 'This server does not evaluate rules.');
});

check('shows the nodes of a cluster, and what moves', async (page, { url }) => {
  const moves = [{ from: 0, to: 1, partitions: 32, first: 0, last: 60_000 }];
  const replacements = [{ group: 0, joining: 'ingester-4', copiesFrom: 'ingester-1', copiedPercent: 35 }];
  cluster = () => ({ ...clusterWithLostIngester(), moves, replacements });
  await page.goto(`${url}cluster`);
  await see(page, 'ingester-3 down');
  await see(page, 'ingester-4 is being filled from ingester-1, 35 % so far.');
  await see(page, 'Moved 32 partitions from group 0 to group 1');
  cluster = clusterWithLostIngester;
});

check('shows the load of 16 groups, and when a draining one can be switched off', async (page, { url }) => {
  const later = Date.now() + 3600e3;
  const groups = Array.from({ length: 17 }, (_, group) => ({
    group,
    members: [0, 1, 2].map((n) => ({ node: `ingester-${3 * group + n}`, incarnation: `${group}.${n}`, filled: true })),
    partitions: group < 15 ? 4 : 0,
    drain: { 15: 'draining', 16: 'drained' }[group],
  }));
  const nodes = groups.flatMap(({ members, drain }) =>
    members.map(({ node, incarnation }, zone) => {
      const drained = drain === 'drained';
      return {
        name: node,
        incarnation,
        roles: ['ingester'],
        zone: `z${zone}`,
        drained,
        state: drained ? 'down' : 'up',
      };
    }),
  );
  nodes.push({ name: 'querier-9', incarnation: 'q', roles: ['querier'], zone: 'z0', state: 'left' });
  const roles = [
    { role: 'ingester', nodes: 48, node: 'ingester-45', limit: 'series', share: 0.55, advice: '' },
    { role: 'querier', nodes: 4, node: 'querier-2', limit: 'cpu', share: 0.91, advice: 'Add a querier.' },
  ];
  const load = {
    roles,
    groups: groups.slice(0, 16).map(({ group }) => ({ group, share: 0.4 + group / 100, freedAt: later })),
  };
  const moves = [0, 1, 2, 3].map((to) => ({ from: 15, to, partitions: 1, first: 0, last: later }));
  cluster = () => ({ ...clusterWithLostIngester(), nodes, groups, load, moves });
  await page.goto(`${url}cluster`);
  await see(page, /4 queriers.*91 %.*CPU of querier-2.*Add a querier/);
  await see(page, 'Moving 4 partitions from group 15 to 4 groups');
  await see(page, /Group 15 is draining.*Shut it down once it is drained, at about/);
  await page.getByRole('row', { name: /^15 draining .* 55 %$/ }).waitFor();
  assert.equal(await page.locator('.node-table .bad, [role=row] .bad').count(), 0);
  cluster = clusterWithLostIngester;
});

check('shows a row for each machine, and no roles', async (page, { url }) => {
  const work = { configuration: '0123abcd', targets: 15, ruleGroups: 4, diskBytes: 2 ** 35, diskFreeBytes: 2 ** 33 };
  const unknown = Object.fromEntries(Object.keys(work).map((name) => [name, null]));
  const machines = [
    { name: 'a', address: 'a:9095', state: 'up', version: '0.6.0', ...work },
    { name: 'b', address: 'b:9095', state: 'replaced', version: '0.5.0', ...unknown },
  ];
  const nodes = machines.map(({ name }) => ({ name, zone: name, state: 'up', roles: ['ingester', 'ruler'] }));
  cluster = () => ({ ...clusterWithLostIngester(), nodes, machines });
  await page.goto(`${url}cluster`);
  await page.getByRole('row', { name: /^a up 0123abcd 0.6.0 15 4 8.* of 32/ }).waitFor();
  await page.getByRole('row', { name: /^b replaced 0.5.0$/ }).waitFor();
  assert.equal(await page.locator('.node-table').count(), 0);
  cluster = clusterWithLostIngester;
});

check('shows what the compactor merges, and damaged blocks', async (page, { url }) => {
  const merge = { mint: 0, maxt: 172_800_000, blocks: 6, series: 120_000 };
  const damagedBlocks = [{ block: '01HZZZ', problem: 'the index ends early' }];
  const compactor = { node: '', pendingMerges: 3, merge, damagedBlocks, lastRound: Date.now() / 1000 - 20 };
  cluster = () => ({ mode: 'single', bucket: null, compactors: [compactor] });
  await page.goto(`${url}cluster`);
  await see(page, /compacting 6 blocks from 1970-01-01 .* 120,000 series written. 3 compactions are due./);
  await see(page, '01HZZZ: the index ends early');
  cluster = clusterWithLostIngester;
});

check('lists announced removals, deletions and what was removed', async (page, { url }) => {
  await page.goto(`${url}status?show=removals`);
  for (const name of [
    /goes 2001-.*retention.time of 15d/,
    /user="x".*still in 2 blocks/,
    /some series.*removed 2001-/,
  ]) {
    await page.getByRole('row', { name }).waitFor();
  }
  await see(page, /2 more are announced/);
});

check('explains an expression with one request, and what each node had to do', async (page, { url }) => {
  await page.goto(url + queryPath('sum(pod_latency_seconds)', { show_tree: '1', tab: 'table' }));
  await page.getByRole('treeitem', { name: /^sum\(pod_latency_seconds\).*1 series.*2,000 samples.*12 ms/ }).waitFor();
  await page.getByRole('treeitem', { name: /^pod_latency_seconds.*2,000 series/ }).waitFor();
  await page.getByRole('treeitem', { name: /^ingester-1.*2,000 series.*4 ms/ }).waitFor();
});

check('shows Cluster and Status only on a node that answers no queries', async (page, { url }) => {
  const self = { name: 'ingester-1', roles: ['ingester'], queries: false };
  cluster = () => ({ ...clusterWithLostIngester(), mode: 'cluster', self });
  await page.goto(`${url}graph?g0.expr=up`);
  await page.getByRole('link', { name: 'Query' }).waitFor({ state: 'hidden' });
  await see(page, 'This node has no page Query.');
  const names = await page.locator('.navigation a:not(.brand) > span').allTextContents();
  assert.deepEqual(names, ['Cluster', 'Status']);
  cluster = clusterWithLostIngester;
});

check('shows count, sum and buckets of a native histogram', async (page, { url }) => {
  await page.goto(url + queryPath('latency_seconds', { tab: 'table' }));
  await page.getByRole('row', { name: /^count 7, sum 3.5 histogram, mean 500 ms/ }).click();
  await page.getByRole('row', { name: '(0.5, 1] 4' }).waitFor();
});

check('says how far a starting server is, and goes on when it is ready', async (page, { url }) => {
  isStarting = true;
  alerts = rules;
  await page.goto(`${url}alerts`);
  await see(page, 'Narthex is starting: 25 % of its log is read.');
  isStarting = false;
  await see(page, '7 alerts are firing.');
  await page.getByText('Narthex is starting').first().waitFor({ state: 'hidden' });
});

for (const [size, options] of Object.entries({ phone: PHONE, desktop: DESKTOP })) {
  check(
    `fits long lists on a ${size}`,
    async (page, { url }) => {
      alerts = manyRules;
      for (const path of ['alerts', 'rules', 'targets', 'targets?show=all', 'cluster']) {
        await page.goto(url + path);
        await page.waitForSelector('h1');
        assert.equal(await isWiderThanScreen(page), false, `${path} is too wide`);
      }
    },
    options,
  );
}
