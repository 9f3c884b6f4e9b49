// No page shows old data as current: a real server behind a proxy that cuts, hangs and fails responses.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startExporter } from './lab/exporter.mjs';
import { FAULTS, startFaultyProxy } from './lab/faulty-proxy.mjs';
import { Narthex } from './lab/narthex.mjs';
import { describePage, hasResult, queryPath, see, seeGraph, until } from './lab/page-test.mjs';
import { remoteWrite } from './lab/remote-write.mjs';

let exporter;
let proxy;

const job = (name, more = '') =>
  `  - { job_name: ${name}, static_configs: [{ targets: ["127.0.0.1:${exporter.address().port}"] }], ${more} }\n`;
const DROP = 'relabel_configs: [{ action: drop }]';
const configuration = () => `
global: { scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s }
rule_files: [rules.yml]
scrape_configs:
${job('node')}${job('unwanted', DROP)}`;

async function start() {
  exporter = await startExporter();
  const files = { 'rules.yml': 'groups: [{ name: g, rules: [{ alert: Paged, expr: page_me }] }]' };
  const narthex = await Narthex.start({ configuration, files });
  await until(() => hasResult(narthex, 'node_load1'));
  proxy = await startFaultyProxy(narthex.url);
  return narthex;
}

const check = describePage(start, async (narthex) => {
  proxy.close();
  exporter.close();
  exporter.closeAllConnections();
  await narthex.remove();
});

const OLD = 'This page shows old data';

/** Runs in the page. Gives each request an ID, and lists those whose response the page has not read yet. */
function trackRequests() {
  window.pendingIds = new Set();
  window.requestedPaths = [];
  const { fetch } = window;
  window.fetch = async (path, options) => {
    const id = crypto.randomUUID();
    window.pendingIds.add(id);
    window.requestedPaths.push(path);
    const end = () => window.pendingIds.delete(id);
    const headers = { ...options.headers, 'x-request-id': id };
    const response = await fetch(path, { ...options, headers }).catch((error) => {
      end();
      throw error;
    });
    const text = response.text.bind(response);
    return Object.assign(response, { text: () => text().finally(end) });
  };
}

/** Waits until only hanging requests are pending. */
function settle(page) {
  const pendingIds = () => page.evaluate(() => [...window.pendingIds]);
  return until(async () => (await pendingIds()).every((id) => proxy.hangingIds.has(id)));
}

async function pass(page, ms) {
  await page.clock.fastForward(ms);
  await settle(page);
}

/** Opens a page, and stops its clock just after a refresh. So each response takes no time, however busy the machine is. */
async function openAndPause(page, path, text) {
  proxy.heal();
  await page.addInitScript(trackRequests);
  await page.clock.install();
  await page.goto(proxy.url + path);
  await see(page, text);
  await page.getByText(/^Updated/).waitFor();
  await page.clock.pauseAt(Date.now() + 300e3);
  await settle(page);
  await pass(page, 300e3);
}

async function openPaused(page, path, text) {
  await openAndPause(page, path, text);
  await seeCurrent(page);
}

function seeCurrent(page) {
  return page.locator('body:not(:has(.banner))').getByText('Updated 0 s ago').waitFor();
}

/** Path, a text of the loaded page, and the route that it depends on. */
const PAGES = [
  ['query', 'node_load1', /^label\/__name__/],
  ['targets', '1 target is up.', /^targets$/],
  ['service-discovery', 'unwanted', /^targets$/],
  ['senders', 'There are no senders.', /^status\/senders/],
  ['alerts', '1 rule is evaluated.', /^rules/],
  ['cluster', 'Narthex runs as a single process.', /^status\/cluster/],
  ['series', 'node_cpu_seconds_total', /^status\/tsdb/],
  ['series?show=usage', 'not queried since', /^status\/usage/],
  ['series?show=churn', 'node_cpu_seconds_total', /^query$/],
  ['status', 'Running for', /^status\/problems/],
  ['status?show=queries', 'Most frequent', /^status\/queries/],
  ['status?show=limits', 'Memory of the process', /^status\/limits/],
  ['config', 'scrape_configs', /^status\/config/],
  ['flags', '--config.file', /^status\/flags$/],
];

for (const [path, text, route] of PAGES) {
  check(`${path} says within 15 s that its data is old, and recovers`, async (page) => {
    await openPaused(page, path, text);
    for (const fault of Object.keys(FAULTS)) {
      proxy.fail(fault, route);
      await pass(page, 10e3);
      if (fault === 'hangs') await pass(page, 4900);
      await see(page, OLD);
      await see(page, /^Updated 1[04] s ago/);
      await see(page, text);
      assert.equal(await page.locator('main .ok').count(), 0, fault);
      proxy.heal();
      // The timeout.
      if (fault === 'hangs') await pass(page, 6e3);
      await pass(page, 10e3);
      await seeCurrent(page);
    }
  });
}

check('the link of an alert opens its graph while the rules fail, and asks for them again', async (page) => {
  proxy.fail('fails', /^rules/);
  await page.goto(proxy.url + queryPath('node_load1', { tab: '1' }));
  await seeGraph(page);
  const retried = page.waitForResponse((response) => response.url().includes('/api/v1/rules') && response.ok());
  proxy.heal();
  await retried;
});

check('a page whose first response fails loads by itself', async (page) => {
  proxy.fail('cuts', /^rules/);
  await page.goto(`${proxy.url}alerts`);
  await see(page, 'Narthex is not responding.');
  proxy.heal();
  await see(page, '1 rule is evaluated.');
});

check('the title of a hidden Alerts page counts a new alert', async (page, narthex) => {
  await page.clock.install();
  await page.goto(`${narthex.url}alerts`);
  await see(page, '1 rule is evaluated.');
  await page.evaluate(() => Object.defineProperty(document, 'hidden', { value: true }));
  // The page takes its count before the alert fires.
  await page.clock.runFor(1000);
  await page.route('**/api/v1/alerts?only=count', (route) =>
    route.fulfill({ json: { status: 'success', data: { firing: 1 } } }),
  );
  await until(async () => {
    await page.clock.fastForward(1000);
    return (await page.title()).startsWith('(1) Alerts');
  });
});

check('a badge shows no count while a ruler does not respond', async (page, { url }) => {
  const json = { status: 'success', data: { firing: 1, groups: [] }, warnings: ['ruler-1 has not responded'] };
  await page.route(/api\/v1\/(alerts|rules)\b/, (route) => route.fulfill({ json }));
  await page.goto(`${url}flags`);
  const badge = page.getByRole('link', { name: 'Alerts ?' });
  await badge.click();
  await see(page, 'No rule is known.');
  await badge.waitFor();
});

check('a view that is slow to load says within 15 s that its data is old, and recovers', async (page) => {
  await openPaused(page, 'series', 'node_cpu_seconds_total');
  // One response takes 3 s, so the next request follows after a minute.
  let held;
  await page.route('**/status/tsdb?*', (route) => (held = route), { times: 1 });
  await page.clock.fastForward(10e3);
  await until(() => held);
  await page.clock.fastForward(3e3);
  await held.continue();
  await settle(page);
  const { y } = await page.locator('.headline').boundingBox();
  proxy.fail('fails', /^status\/tsdb/);
  await pass(page, 14e3);
  await see(page, OLD);
  await see(page, 'It is slow to load');
  assert.equal((await page.locator('.headline').boundingBox()).y, y);
  if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/slow.png` });
  proxy.heal();
  await pass(page, 46e3);
  await seeCurrent(page);
});

check('the Alerts badge follows a long list at once, whatever the series ALERTS say', async (page) => {
  let count = 3000;
  await page.route('**/api/v1/alerts?only=count', (route) =>
    route.fulfill({ json: { status: 'success', data: { firing: count } } }),
  );
  await openPaused(page, 'flags', '--config.file');
  for (count of [3001, 2000, 0]) {
    await pass(page, 10e3);
    await page.getByRole('link', { name: count ? `Alerts ${count} firing` : 'Alerts', exact: true }).waitFor();
  }
});

check('the Targets badge asks the scrapers if its query lacks data', async (page, { url }) => {
  const respond = (path, data, warnings) =>
    page.route(`**/api/v1/${path}`, (route) => route.fulfill({ json: { status: 'success', data, warnings } }));
  await respond('query', { resultType: 'vector', result: [] }, ['group 0 has not responded']);
  await respond('targets?*', { activeTargets: [{}, {}] });
  await page.goto(`${url}flags`);
  await page.getByRole('link', { name: 'Targets 2 down' }).waitFor();
});

check('the Alerts page makes at most 35 requests a minute', async (page) => {
  await openPaused(page, 'alerts', '1 rule is evaluated.');
  await page.evaluate(() => (window.requestedPaths = []));
  for (let seconds = 0; seconds < 60; seconds += 5) await pass(page, 5e3);
  const paths = await page.evaluate(() => window.requestedPaths);
  assert.ok(paths.length <= 35, paths.join('\n'));
});

check(
  'an outage adds no badge to Senders without sites, and keeps the navigation on one line',
  async (page) => {
    await openPaused(page, 'targets', '1 target is up.');
    const height = async () => (await page.getByRole('navigation').boundingBox()).height;
    const before = await height();
    proxy.fail('fails', /./);
    await pass(page, 10e3);
    await see(page, OLD);
    await page.getByRole('link', { name: 'Alerts ?', exact: true }).waitFor();
    assert.equal(await page.locator('a[href=senders] .badge').count(), 0);
    assert.equal(await height(), before);
  },
  { viewport: { width: 1100, height: 650 } },
);

check(
  'three badges keep the navigation on one line',
  async (page, { url }) => {
    const responses = {
      'alerts?only=count': { firing: 40 },
      query: { resultType: 'vector', result: [{ metric: {}, value: [0, '10'] }] },
      'targets?*': { activeTargets: Array(10).fill({}) },
      'status/senders': { sites: Array(10).fill({ state: 'silent' }), connections: [] },
    };
    for (const [path, data] of Object.entries(responses))
      await page.route(`**/api/v1/${path}`, (route) => route.fulfill({ json: { status: 'success', data } }));
    await page.goto(`${url}flags`);
    for (const name of [/^Targets 10 +down/, /^Senders 10 +overdue/, /^Alerts 40 +firing/])
      await page.getByRole('link', { name }).waitFor();
    await see(page, /^Updated/);
    assert.ok((await page.getByRole('navigation').boundingBox()).height < 60);
  },
  { viewport: { width: 1100, height: 650 } },
);

check('no count on Targets ignores the filter', async (page, { url }) => {
  const view = (name) => page.getByRole('radio', { name, exact: true });
  await page.goto(`${url}targets?search=job="node"`);
  await Promise.all([view('Jobs').waitFor(), view('All 1').waitFor()]);
  await view('Dropped').click();
  await view('Dropped 0').waitFor();
  await page.locator('.filter').fill('job="unwanted"');
  await Promise.all([view('Dropped 1').waitFor(), view('All 0').waitFor()]);
});

check('a filter of dropped targets ignores the case of a job', async (page, { url }) => {
  await page.goto(`${url}service-discovery?search=job="UNWANTED"`);
  await page.getByRole('row', { name: /^unwanted/ }).waitFor();
});

check('a graph says within 15 s that its server hangs', async (page) => {
  await openAndPause(page, queryPath('node_load1', { range_input: '5m' }), /^1 series in/);
  await page.locator('.banner').waitFor({ state: 'hidden' });
  proxy.fail('hangs', /./);
  await pass(page, 10e3);
  await pass(page, 4900);
  await see(page, OLD);
  await page.getByRole('link', { name: 'Alerts ?' }).waitFor();
});

check('a result belongs to the expression above it, and a failed query is retried', async (page) => {
  proxy.heal();
  await page.goto(proxy.url + queryPath('node_load1', { range_input: '5m' }));
  await seeGraph(page);
  await page.getByText('More').click();
  for (const [index, fault] of Object.keys(FAULTS).entries()) {
    proxy.fail(fault, /^query$/);
    await page.locator('.cm-content').fill(`vector(${7000 + index})`);
    await page.getByRole('button', { name: 'Run' }).click();
    await see(page, { cuts: 'No result yet', hangs: /^Running, /, fails: 'responded with status 500' }[fault]);
    assert.equal(await page.locator('.row, .uplot, button:has-text("CSV")').count(), 0, fault);
    proxy.heal();
    if (fault === 'hangs') {
      await page.getByRole('button', { name: 'Stop' }).click();
      await page.getByRole('button', { name: 'Run' }).click();
    }
    await page.getByRole('row', { name: String(7000 + index) }).waitFor();
    await seeGraph(page);
  }
  for (const fault of ['cuts', 'fails']) {
    proxy.fail(fault, /^query_range/);
    await page.getByRole('button', { name: 'Run' }).click();
    await see(page, /^Last result:/);
    await see(page, OLD);
    proxy.heal();
    await page.getByText(OLD).waitFor({ state: 'hidden' });
  }
});

check('completes a metric that is newer than the page, and the values after the first 1,000', async (page, narthex) => {
  await page.goto(narthex.url);
  await page.waitForSelector('.cm-content:focus');
  const proposes = async (typed, name) => {
    await page.locator('.cm-content').fill('');
    await page.keyboard.type(typed);
    return page
      .getByRole('option', { name })
      .first()
      .waitFor({ timeout: 2000 })
      .then(
        () => true,
        () => false,
      );
  };
  await until(() => proposes('node_lo', 'node_load1'));
  const ids = [...Array.from({ length: 1100 }, (_, i) => `a${i}`), 'z.last'];
  const series = ids.map((id) => [{ __name__: 'just_pushed', id }, 1]);
  assert.ok((await remoteWrite(narthex.api, series)).ok);
  await until(() => proposes('just_p', 'just_pushed'));
  await until(() => proposes('just_pushed{id="z.l', 'z.last'));
});

check('Dropped and Configuration follow a reload of the server', async (page, narthex) => {
  await page.clock.install();
  for (const [path, name] of Object.entries({ 'service-discovery': 'second', config: 'third' })) {
    await page.goto(narthex.url + path);
    await see(page, 'unwanted');
    writeFileSync(join(narthex.folder, 'prometheus.yml'), configuration() + job(name, DROP));
    narthex.process.kill('SIGHUP');
    await until(async () => {
      if (await page.getByText(name).count()) return true;
      await page.clock.fastForward(2000);
    });
  }
});
