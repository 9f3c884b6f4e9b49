// Tasks of a query and endpoints of other systems, before an API that is made up.
import assert from 'node:assert/strict';
import { describePage, isWiderThanScreen, PHONE, queryPath, see } from './lab/page-test.mjs';
import { explainedInCluster, manySeries, someEndpoints, startStubServer } from './lab/stub-server.mjs';

const asked = [];
let stores = someEndpoints();

const check = describePage(
  () =>
    startStubServer({
      ...manySeries(3),
      explain: (parameters) => {
        asked.push(Object.fromEntries(parameters));
        return explainedInCluster(parameters);
      },
      stores: () => stores,
      'status/buildinfo': () => ({ version: '1' }),
      'status/runtimeinfo': () => ({ serverTime: new Date().toISOString(), startTime: new Date(0).toISOString() }),
    }),
  (server) => {
    server.close();
    server.closeAllConnections();
  },
);

const base = (server) => `http://127.0.0.1:${server.address().port}/`;
const EXPLAINED = queryPath('pod_latency_seconds', { show_tree: '1', tab: 'graph', range_input: '1h' });
const ENDPOINTS = 'status?show=endpoints';

check('says which node did what, and what came from a cache', async (page, server) => {
  await page.goto(base(server) + EXPLAINED);
  await see(page, '400 of 481 steps came from the result cache.');
  const { start, end, step } = asked.at(-1);
  assert.deepEqual([start % step, end % step, end - start], [0, 0, 3600]);
  await page.getByRole('row', { name: /^store-1 .* 4,350 120 ms 80 ms 2.0 MiB 32 MiB 141 KiB$/ }).click();
  await see(page, '01HZ0000000000000000000000');
  await page.getByRole('row', { name: /^this querier/ }).click();
  await see(page, 'The querier ran this task: ingester-2: busy.');

  const bypass = page.waitForRequest((request) => request.headers()['cache-control'] === 'no-store');
  await page.getByRole('radio', { name: 'Without the cache' }).click();
  assert.match((await bypass).url(), /explain$/);
});

check('lists endpoints, those that fail first', async (page, server) => {
  await page.goto(base(server) + ENDPOINTS);
  await page.getByRole('radio', { name: 'Endpoints 4' }).waitFor();
  await page.getByRole('row', { name: /^up 10.0.0.1:10901 sidecar cluster eu ?replica 0 since 2023-11-1/ }).waitFor();
  await page.getByRole('row', { name: /^up 10.0.0.3:10901 store .* and 1 more no samples/ }).waitFor();
  const first = page.locator('.body .row').first();
  assert.match(await first.textContent(), /^down.*10.0.0.2:10901.*<b>connection refused/);
  await first.click();
  await see(page, 'It has not responded yet.');
  await page.goto(`${base(server)}${ENDPOINTS}&search=cluster=us`);
  await page.getByRole('row', { name: /10.0.0.3/ }).waitFor();
  assert.equal(await page.locator('.body .row').count(), 1);
});

check(
  'fits tasks and endpoints on a phone',
  async (page, server) => {
    for (const [path, name] of [
      [EXPLAINED, /^store-1/],
      [ENDPOINTS, /^down/],
    ]) {
      await page.goto(base(server) + path);
      await page.getByRole('row', { name }).click();
      await page.locator('.detail').waitFor();
      assert.equal(await isWiderThanScreen(page), false, path);
    }
  },
  PHONE,
);

check('says how to add endpoints if there are none', async (page, server) => {
  stores = {};
  await page.goto(base(server) + ENDPOINTS);
  await see(page, 'No endpoint is known.');
});
