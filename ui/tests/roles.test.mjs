// A real cluster of separate roles, with several tenants.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { Cluster } from './lab/cluster.mjs';
import { startExporter } from './lab/exporter.mjs';
import { describePage, queryPath, see, until } from './lab/page-test.mjs';
import { remoteWrite } from './lab/remote-write.mjs';

const START_MS_MAX = 120_000;

const token = (name, rights) => [{ name, sha256: createHash('sha256').update(name).digest('hex'), rights }];
const bearer = (name) => ({ authorization: `Bearer ${name}` });

let exporter;

async function start() {
  exporter = await startExporter();
  const tenants = {
    enabled: true,
    operator_tokens: token('operator', ['read', 'admin']),
    tenants: {
      'team-a': { tokens: token('a', ['read', 'write']), scrape_jobs: ['node'], rule_files: ['a.yml'] },
      'team-b': { tokens: token('b', ['read', 'write']) },
    },
  };
  return Cluster.start({
    files: {
      'tenants.yml': JSON.stringify(tenants),
      'a.yml': 'groups: [{ name: g, interval: 1s, rules: [{ alert: InStock, expr: stock > 0 }] }]',
    },
    flags: { all: ['--tenants.file=tenants.yml'], ruler: ['--config.file=prometheus.yml'] },
    configuration: `
global: { scrape_interval: 1s, scrape_timeout: 1s }
scrape_configs: [{ job_name: node, static_configs: [{ targets: ["127.0.0.1:${exporter.address().port}"] }] }]
`,
  });
}

const check = describePage(start, async (cluster) => {
  exporter.close();
  exporter.closeAllConnections();
  await cluster.remove();
});

async function signIn(page, name) {
  await page.getByLabel('Token').fill(name);
  await page.keyboard.press('Enter');
}

const area = (page, name) => page.getByRole('navigation').getByRole('link', { name });

check('shows each tenant its own series, targets and alerts, and an operator all', async (page, { url }) => {
  const succeeds = (run) => until(() => run().catch(() => false), START_MS_MAX);
  for (const [name, fruit] of Object.entries({ a: 'apples', b: 'bananas' })) {
    const series = [[{ __name__: 'stock', fruit }, 2]];
    await succeeds(async () => (await remoteWrite(url.slice(0, -1), series, bearer(name))).ok);
  }
  for (const [route, text] of Object.entries({ alerts: '"firing"', targets: '"health":"up"' })) {
    await succeeds(async () =>
      (await (await fetch(`${url}api/v1/${route}`, { headers: bearer('a') })).text()).includes(text),
    );
  }
  const stock = (tenant) => `${url}${queryPath('stock', { tab: 'table' })}&tenant=${tenant}`;
  await page.goto(stock('team-a'));
  await see(page, 'You need a token to read the tenant team-a.');
  await signIn(page, 'a');
  await see(page, 'apples');
  assert.equal(await page.getByText('bananas').count(), 0);
  await area(page, 'Alerts 1 firing').click();
  await page.getByRole('row', { name: /Firing InStock/ }).waitFor();
  await area(page, 'Targets').click();
  await see(page, /1 target is (known to be )?up./);

  await page.goto(stock('team-b'));
  await see(page, 'The token of this tab cannot read the tenant team-b.');
  await signIn(page, 'b');
  await see(page, 'bananas');
  await area(page, 'Alerts').click();
  await see(page, 'There are no rules.');

  await page.goto(stock('team-a|team-b'));
  await signIn(page, 'operator');
  await page.getByRole('row', { name: /team-a.*apples/ }).waitFor();
  await page.getByRole('row', { name: /team-b.*bananas/ }).waitFor();
});

check('shows Cluster and Status on every other role, and says where the other pages are', async (page, { urls }) => {
  await page.setExtraHTTPHeaders(bearer('operator'));
  for (const name of ['ruler-1', 'ingester-1', 'store-1', 'scraper-1']) {
    await page.goto(`${urls.get(name)}targets`);
    await see(page, 'This node has no page Targets. Open the same address at a querier.');
    await see(page, 'Raft voters: ruler-1.');
    assert.equal(await area(page, 'Query').count(), 0, name);
    await area(page, 'Status').click();
    await page.getByRole('radio', { name: 'Flags' }).click();
    await page.getByRole('row', { name: `--cluster.node-id ${name}` }).waitFor();
  }
});
