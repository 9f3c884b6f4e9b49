// One process with data in blocks, Kubernetes discovery and a real Alertmanager.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { startExporter } from './lab/exporter.mjs';
import { findBinary, Narthex } from './lab/narthex.mjs';
import { describePage, hasResult, queryPath, see, seeGraph, until } from './lab/page-test.mjs';
import { findAlertmanager, startAlertmanager, startKubernetes } from './lab/peers.mjs';

const DAY_SECONDS = 86400;
const firstSecond = Math.floor(Date.now() / 7200e3) * 7200 - 3 * DAY_SECONDS;

/** An hour three days ago, in which the value is 9 from minute 20 to minute 40. */
const HISTORY = Array.from(
  { length: 60 },
  (_, minute) => `old_queue{site="archive"} ${minute >= 20 && minute < 40 ? 9 : 1} ${firstSecond + minute * 60}\n`,
).join('');

let exporter;
let kubernetes;
let alertmanager;

async function start() {
  [exporter, kubernetes] = await Promise.all([startExporter(), startKubernetes()]);
  if (findAlertmanager()) alertmanager = await startAlertmanager();
  kubernetes.addPod('web-1', { app: 'web' }, exporter.address().port);
  kubernetes.addPod('db-1', { app: 'db' }, exporter.address().port);
  const job = (name, app) => `
  - job_name: ${name}
    kubernetes_sd_configs: [{ role: pod, api_server: "${kubernetes.url}" }]
    relabel_configs:
      - { action: keep, source_labels: [__meta_kubernetes_pod_label_app], regex: ${app} }
      - { source_labels: [__meta_kubernetes_pod_name], target_label: pod }
      - { source_labels: [__meta_kubernetes_namespace], target_label: namespace }
      - { action: labelmap, regex: __meta_kubernetes_pod_label_(.+) }`;
  return Narthex.start({
    files: {
      'history.om': `${HISTORY}# EOF\n`,
      'rules.yml': `groups: [{ name: g, rules: [{ alert: Busy, expr: 'node_load1{job="node"} > 0' }] }]`,
    },
    flags: ['--rules.alert.resend-delay=1s'],
    prepare: (cwd) =>
      promisify(execFile)(findBinary(), 'tool tsdb create-blocks-from openmetrics history.om data'.split(' '), { cwd }),
    configuration: () => `
global: { scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s }
rule_files: [rules.yml]
alerting: { alertmanagers: [{ static_configs: [{ targets: [${alertmanager ? `"${alertmanager.address}"` : ''}] }] }] }
scrape_configs: ${job('node', 'web')} ${job('node-shard', 'db')}
`,
  });
}

const check = describePage(start, async (narthex) => {
  await Promise.all([narthex.remove(), alertmanager?.stop()]);
  kubernetes.stop();
  exporter.close();
  exporter.closeAllConnections();
});

const rows = (page, name) => page.getByRole('treegrid', { name, exact: true }).locator('.body .row');

check('shows the pods of Kubernetes, and blames only the rule that drops one', async (page, narthex) => {
  await until(() => hasResult(narthex, 'count(up == 1) == 2'));
  await page.goto(`${narthex.url}targets`);
  await see(page, 'All 2 targets are up.');
  await page.getByRole('row', { name: /^Up node 1/ }).click();
  await page.getByRole('link', { name: 'Relabeling has dropped 1.' }).click();
  await page.getByRole('row', { name: /^node 127.*db-1/ }).click();
  await see(page, 'drops the target');
  assert.equal(await rows(page, 'Dropped targets').count(), 1);
  const verdicts = await page.locator('.detail li > :last-child').allTextContents();
  assert.deepEqual(verdicts, ['drops the target', 'not reached', 'not reached', 'not reached']);

  for (const path of [
    'targets?search=job=node',
    'targets?search=job%3D%22node%22',
    'targets?pool=node',
    'targets?search={pod=~"web-.*"}',
  ]) {
    await page.goto(narthex.url + path);
    await page.getByRole('row', { name: /web-1/ }).waitFor();
    assert.equal(await rows(page, 'Targets').count(), 1, path);
  }
  await page.clock.install();
  await page.reload();
  await page.getByRole('row', { name: /web-1/ }).waitFor();
  kubernetes.addPod('web-2', { app: 'web' }, exporter.address().port);
  await until(() => hasResult(narthex, 'up{pod="web-2"}'));
  await page.clock.fastForward(10e3);
  await page.getByRole('row', { name: /web-2/ }).waitFor();
});

check('draws data that is only in blocks, and tries an alert on it', async (page, narthex) => {
  await until(() => hasResult(narthex, 'last_over_time(old_queue[1w])'));
  await page.goto(narthex.url + queryPath('old_queue > 5', { range_input: '1w' }));
  await seeGraph(page);
  await page.getByRole('row', { name: /archive/ }).waitFor();
  await page.getByLabel('Range').selectOption('custom');
  const format = (seconds) => new Date(seconds * 1000).toISOString().slice(0, 19);
  await page.getByRole('button', { name: 'Local time' }).click();
  await page.getByLabel('From', { exact: true }).fill(format(firstSecond));
  await page.getByLabel('To', { exact: true }).fill(format(firstSecond + 3600));
  await page.keyboard.press('Enter');
  await page.getByRole('button', { name: 'Try as an alert' }).click();
  await see(page, 'It would have fired once, for 15 min.');
});

if (findAlertmanager() || process.env.CI) {
  check('follows an alert to a real Alertmanager and back, and says when that is gone', async (page, { api, url }) => {
    const hasDelivery = async (state) => (await (await fetch(`${api}/api/v1/rules`)).text()).includes(`"${state}"`);
    await until(() => hasDelivery('taken'));
    await page.goto(`${url}alerts`);
    await see(page, `Alertmanagers: ${alertmanager.address}.`);
    await page.getByRole('row', { name: /Busy/ }).click();
    await rows(page, 'Alerts').getByText('Taken').first().click();
    await see(page, 'An Alertmanager has taken it.');
    const alertsPage = page.url();

    const [{ generatorURL }] = await alertmanager.alerts();
    await page.goto(url + generatorURL.slice(generatorURL.indexOf('graph?')));
    await page.locator('.note').getByRole('link', { name: 'Busy' }).waitFor();
    await seeGraph(page);

    await alertmanager.stop();
    await until(() => hasDelivery('failed'));
    await page.goto(alertsPage);
    await see(page, /The last notification of \d alerts? failed/);
  });
} else {
  test.skip('a real Alertmanager: run tools/peers.sh alertmanager');
}
