// The page never reassures while something does not work: before a real server, and before the answers of a cluster.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startExporter } from './lab/exporter.mjs';
import { Narthex } from './lab/narthex.mjs';
import { describePage, hasResult, see, until } from './lab/page-test.mjs';
import { clusterWithLostIngester, rules } from './lab/stub-server.mjs';

let exporter;

const job = () =>
  `scrape_configs: [{ job_name: node, static_configs: [{ targets: ["127.0.0.1:${exporter.address().port}"] }] }]`;
const configuration = (more = '') =>
  `global: { scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s }\n${more}`;

async function start() {
  exporter = await startExporter();
  const flags = ['--web.enable-lifecycle', '--web.enable-admin-api', '--web.max-notifications-subscribers=5'];
  return Narthex.start({ configuration: () => configuration(job()), flags });
}

const check = describePage(start, async (narthex) => {
  exporter.close();
  exporter.closeAllConnections();
  await narthex.remove();
});

async function reload({ api, folder }, text) {
  writeFileSync(join(folder, 'prometheus.yml'), configuration(text));
  await fetch(`${api}/-/reload`, { method: 'POST' });
}

check('counts the series of a metric that has ended', async (page, narthex) => {
  await until(() => hasResult(narthex, 'node_cpu_seconds_total'));
  await reload(narthex, '');
  await until(async () => !(await hasResult(narthex, 'node_cpu_seconds_total')));
  await page.goto(`${narthex.url}series?show=churn`);
  await page.getByRole('row', { name: '16 16 node_cpu_seconds_total' }).click();
  await see(page, '16 ended, 0 active');
  await page.getByRole('row', { name: /^mode 4 4 75 %/ }).waitFor();
});

check('names settings and flags without effect, and puts given flags first', async (page, narthex) => {
  await reload(narthex, 'runtime: { gogc: 50 }');
  await page.goto(`${narthex.url}flags`);
  await see(page, /^Running for/);
  await see(page, '--web.max-notifications-subscribers has no effect');
  await see(page, 'runtime is not supported');
  await page.getByRole('link', { name: 'Status 2 notices' }).waitFor();
  await see(page, 'The flags of the command line come first');
  assert.match((await page.locator('.body .row').allTextContents())[2], /^--web.enable-admin-api/);
});

check('says that a rule fails and that alerts are not delivered', async (page, narthex) => {
  const twice = 'label_replace(vector(1), "a", "1", "", "") or label_replace(vector(1), "a", "2", "", "")';
  const list = [
    { alert: 'Always', expr: 'vector(1)' },
    { record: 'broken', expr: `vector(1) + on() (${twice})` },
  ];
  writeFileSync(join(narthex.folder, 'rules.yml'), JSON.stringify({ groups: [{ name: 'g', rules: list }] }));
  // Nothing listens on that port.
  const alerting = 'alerting: { alertmanagers: [{ static_configs: [{ targets: ["127.0.0.1:1"] }] }] }';
  await reload(narthex, `rule_files: [rules.yml]\n${alerting}`);
  await page.goto(`${narthex.url}alerts`);
  await see(page, 'Sending alerts to http://127.0.0.1:1/api/v2/alerts fails');
  await page.getByRole('link', { name: '1 more problem' }).click();
  await see(page, 'Rule broken of group g cannot be evaluated');
  await reload(narthex, '');
});

check('shows a failed reload with its error on every page', async (page, narthex) => {
  await reload(narthex, 'scrape_konfigs: []');
  await page.goto(narthex.url);
  await see(page, 'scrape_konfigs');
  await page.getByRole('link', { name: 'Status 1 problem' }).click();
  await see(page, 'Narthex has 1 problem.');
  await see(page, 'Correct the file and reload.');
});

/** Makes the server look like a node of a cluster with these answers. */
async function answer(page, answers) {
  const all = { 'status/cluster': { data: { ...clusterWithLostIngester(), mode: 'cluster' } }, ...answers };
  for (const [path, envelope] of Object.entries(all)) {
    const isAsked = ({ pathname }) => pathname === `/api/v1/${path}`;
    await page.route(isAsked, (route) => route.fulfill({ json: { status: 'success', ...envelope } }));
  }
}

check('says which groups could fail over, and when one has', async (page, { url }) => {
  const groups = [
    { group: 0, failoverObstacle: '' },
    { group: 1, failoverObstacle: 'group 0 would use 90 % of its memory for series' },
  ];
  const data = { ...clusterWithLostIngester(), mode: 'cluster', load: { roles: [], groups } };
  await answer(page, { 'status/cluster': { data } });
  await page.goto(`${url}cluster`);
  await see(page, 'Ready for group 0: other groups take the writes');
  await see(page, 'Not possible for group 1: group 0 would use 90 %');
  data.failover = { group: 0, survivor: 'ingester-3', substitutes: [1], since: Date.now() };
  await page.reload();
  await see(page, 'Its writes go to group 1, and rules read its samples from ingester-3.');
});

function problem(name, severity, description, node = null) {
  return {
    name,
    severity,
    subject: '',
    node,
    since: new Date(Date.now() - 660e3).toISOString(),
    description,
    advice: `Advice on ${name}.`,
  };
}

check('lists the problems of a cluster, the worst first, with a badge of its colour', async (page, { url }) => {
  const data = [
    problem('NarthexGroupWithoutQuorum', 'critical', 'Writes to group 0 fail.'),
    problem('NarthexLogFailing', 'critical', 'The WAL accepts no samples.', 'ingester-1'),
    problem('NarthexNoLeader', 'critical', 'No Raft leader among the rulers responds to this node.'),
    problem('NarthexBucketUnreachable', 'warning', 'The bucket cannot be used.', 'ingester-1'),
    problem('NarthexBucketUnreachable', 'warning', 'The bucket cannot be used.', 'ingester-2'),
    problem('NarthexClockWrong', 'warning', 'The clock of ruler-1 is 1m ahead.'),
    problem('NarthexSamplesRejected', 'warning', 'Samples are too old.', 'distributor-1'),
  ];
  await answer(page, { 'status/problems': { data } });
  await page.goto(`${url}cluster`);
  await see(page, 'Narthex has 7 problems.');
  const notes = await page.locator('main .note').allTextContents();
  assert.deepEqual(
    notes.map((text) => text.split('.')[0] + '.'),
    [...new Set(data.map(({ description }) => description))],
  );
  await see(page, 'on ingester-1, ingester-2 · began 11 min ago');
  assert.equal(await page.locator('a[href=cluster] .badge.bad').textContent(), '7 problems');
  assert.equal(await page.getByText('survives').count(), 0);
});

check('does not call it well that no target is down and no alert fires without a scraper', async (page, { url }) => {
  const { groups } = rules();
  const quiet = [
    { ...groups[0], rules: groups[0].rules.map((rule) => ({ ...rule, state: 'inactive', alerts: [], health: 'ok' })) },
  ];
  await answer(page, {
    'status/problems': { data: [problem('NarthexRoleDown', 'critical', 'No scraper is up.')] },
    targets: {
      data: { activeTargets: [], droppedTargets: [] },
      warnings: ['no scraper is up, so no targets are known'],
    },
    rules: { data: { groups: quiet } },
  });
  await page.goto(`${url}targets`);
  await see(page, 'No target is known.');
  await see(page, 'so no targets are known');
  assert.equal(await page.getByText('Add one').count(), 0);
  await page.getByRole('link', { name: /^Alerts/ }).click();
  await see(page, 'No alert is known to fire');
  await see(page, 'No scraper is up.');
  assert.equal(await page.locator('.headline .ok').count(), 0);
  await page.getByText('so no targets are known').waitFor({ state: 'hidden' });
});

check('shows the warnings of the API in every view', async (page, { api, url }) => {
  const views = {
    query: 'label/__name__/values',
    alerts: 'rules',
    series: 'status/tsdb',
    config: 'status/config',
    'series?show=churn': 'query',
  };
  for (const [view, path] of Object.entries(views)) {
    const { data } = await fetch(`${api}/api/v1/${path}?query=up`).then((response) => response.json());
    await answer(page, { [path]: { data, warnings: [`${path} lacks something`] } });
    await page.goto(url + view);
    await see(page, `${path} lacks something`);
  }
});

check('shows unread sites and timed-out senders as unknown, and a clock that is ahead', async (page, { url }) => {
  const site = {
    selector: 'up',
    state: 'current',
    newest: 0,
    lagSeconds: 5,
    intervalSeconds: 15,
    targets: 1,
    hint: null,
  };
  const sites = [
    { ...site, labels: { cluster: 'eu' }, unconfirmedSeconds: 300 },
    { ...site, labels: { cluster: 'us' }, lagSeconds: -240 },
  ];
  const lastRefusal = { reason: 'timeout', message: '', ageSeconds: 7 };
  const sender = {
    address: 'a',
    userAgent: '',
    token: '',
    idleSeconds: 7,
    samplesPerSecond: 0,
    refusals: {},
    nodes: [],
  };
  const connections = [{ ...sender, state: 'unknown', lastRefusal }];
  await answer(page, { 'status/senders': { data: { siteLabels: [], sites, connections } } });
  await page.goto(`${url}senders`);
  await see(page, 'Writes of 1 connection time out.');
  for (const name of [/^Unknown.*eu.*Last read 5 min ago/, /^Current.*us.*in 4 min/, /^Unknown a.*timed out 7/]) {
    await page.getByRole('row', { name }).waitFor();
  }
});
