// What people do, in a real browser before a real server.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { ODD_TEXTS, startExporter } from './lab/exporter.mjs';
import { Narthex } from './lab/narthex.mjs';
import { describePage, isWiderThanScreen, PHONE, queryPath, see, seeGraph, until } from './lab/page-test.mjs';
import { remoteWrite } from './lab/remote-write.mjs';
import { startReverseProxy } from './lab/reverse-proxy.mjs';

/** Nothing listens there: the port belongs to no service, and lies below those that tests are given. */
const CLOSED_PORT = 1;

const RULES = `
groups:
  - name: targets
    rules:
      - alert: TargetDown
        expr: up == 0
        annotations: { summary: "{{ $labels.job }} is <b>down</b>" }
`;

let exporter;

async function start() {
  exporter = await startExporter();
  const { port } = exporter.address();
  const narthex = await Narthex.start({
    files: { 'rules.yml': RULES, 'tenants.yml': 'enabled: false' },
    flags: ['--web.enable-admin-api', '--query.cache-min-samples=0', '--tenants.file=tenants.yml'],
    configuration: (own) => `
global: { scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s }
rule_files: [rules.yml]
scrape_configs:
  - job_name: narthex
    static_configs: [{ targets: ["127.0.0.1:${own}"] }]
  - job_name: node
    static_configs: [{ targets: ["127.0.0.1:${port}", "127.0.0.1:${CLOSED_PORT}"] }]
  - job_name: shop
    metrics_path: /shop
    static_configs: [{ targets: ["127.0.0.1:${port}"] }]
  - job_name: shop-again
    metrics_path: /shop
    static_configs: [{ targets: ["127.0.0.1:${port}"] }]
    metric_relabel_configs: [{ action: drop }]
  - job_name: unwanted
    static_configs: [{ targets: ["127.0.0.1:${port}"] }]
    relabel_configs: [{ action: drop }]
`,
  });
  await waitForSamples(narthex, 'count_over_time(node_load1[1m]) > 2');
  return narthex;
}

function waitForSamples(narthex, expression) {
  return until(async () => {
    const response = await fetch(`${narthex.api}/api/v1/query?query=${encodeURIComponent(expression)}`);
    return (await response.json()).data.result.length > 0;
  });
}

const check = describePage(start, async (narthex) => {
  exporter.close();
  exporter.closeAllConnections();
  await narthex.remove();
});

/** With any parameters. */
const METRIC_NAMES = ({ pathname }) => pathname.endsWith('/label/__name__/values');

/** The editor ignores keys for a moment after its list of proposals has opened. */
const PROPOSALS_IGNORE_KEYS_MS = 200;

check('shows a few minutes on a server that has just begun', async (page, { url }) => {
  await page.goto(url + queryPath('up'));
  await until(async () => Number(await page.getByLabel('Range').inputValue()) < 3600e3);
});

check('types with completion, runs and sees a graph, by keyboard only', async (page, { url }) => {
  await page.goto(url);
  await page.waitForSelector('.cm-content:focus');
  await page.keyboard.type('node_load', { delay: 40 });
  await page.getByRole('option', { name: 'node_load1' }).first().waitFor();
  await page.waitForTimeout(PROPOSALS_IGNORE_KEYS_MS);
  await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await seeGraph(page);
  await see(page, /^1 series/);
  await page.keyboard.press('Escape');
  const range = await page.getByLabel('Range').inputValue();
  await page.keyboard.press('+');
  await until(async () => Number(await page.getByLabel('Range').inputValue()) > Number(range));
  await page.keyboard.press('g');
  await page.keyboard.press('t');
  await see(page, 'targets is down.');
});

check('runs a name that was typed whole, and finds it again with the arrow keys', async (page, { url }) => {
  await page.goto(url);
  await page.waitForSelector('.cm-content:focus');
  await page.keyboard.type('node_load1', { delay: 40 });
  await page.waitForSelector('.cm-tooltip-autocomplete');
  await page.keyboard.press('Enter');
  await seeGraph(page);
  await page.keyboard.press('Control+a');
  await page.keyboard.type('time()');
  await page.keyboard.press('Enter');
  await see(page, 'no labels');
  await page.keyboard.press('ArrowUp');
  assert.equal(await page.locator('.cm-content').textContent(), 'node_load1');
});

check('opens a target that is down and reads its error', async (page, { url }) => {
  await page.goto(`${url}targets`);
  await page.getByRole('row', { name: 'Connection refused' }).click();
  await page.getByRole('row', { name: `127.0.0.1:${CLOSED_PORT}` }).click();
  await see(page, 'nothing listens on this port');
  await see(page, /^Get "http.*connection refused/);
});

check('sees two jobs that scrape one URL, but not those that share only an address', async (page, { url }) => {
  await page.goto(`${url}targets`);
  await see(page, '1 URL is scraped by more than one job');
  await page.getByRole('row', { name: 'shop, shop-again 1' }).click();
  await page.getByRole('row', { name: /^Up shop-again 127.0.0.1/ }).waitFor();
  await page.getByRole('row', { name: /^Up shop 127.0.0.1/ }).waitFor();
});

check('sees which rule dropped a target', async (page, { url }) => {
  await page.goto(`${url}service-discovery`);
  await page.getByRole('row', { name: 'unwanted' }).click();
  await see(page, 'drops the target');
});

check('sees an alert that fires, or that rules are not evaluated', async (page, { api, url }) => {
  const { status } = await fetch(`${api}/api/v1/rules`);
  await page.goto(`${url}alerts`);
  if (status === 404) return see(page, 'This server does not evaluate rules.');
  await see(page, '1 alert is firing.');
  await page.getByRole('row', { name: /^Firing TargetDown node is <b>down<\/b>/ }).click();
  await page.getByRole('link', { name: 'Graph with its limit' }).click();
  await seeGraph(page);
  assert.equal(await page.locator('.cm-content').textContent(), 'up == 0');
});

check('opens the links of Prometheus and of old notifications', async (page, { url }) => {
  await page.goto(`${url}graph?g0.expr=up&g0.tab=1&g0.stacked=0&g0.range_input=2h`);
  await page.waitForSelector('.body .row');
  assert.equal(await page.locator('.uplot').count(), 0);
  await page.goto(`${url}graph?g0.range_input=1h&g0.expr=up&g0.tab=0&g1.expr=node_load1&g1.tab=0`);
  await seeGraph(page, 2);
  await page.goto(`${url}graph?g0.expr=up+%3D%3D+0&g0.tab=1`);
  await see(page, 'with the limit as a line');
  await page.goto(`${url}graph#${encodeURIComponent('[{"range_input":"2h","expr":"node_load1","tab":0}]')}`);
  await see(page, /^1 series/);
  const pages = {
    rules: /rules|evaluated/,
    'tsdb-status': 'series in memory',
    config: 'scrape_configs:',
    flags: '--config.file',
    targets: 'targets is down',
    alerts: /rule|alert/,
  };
  for (const [path, text] of Object.entries(pages)) {
    await page.goto(url + path);
    await see(page, text);
  }
});

check('is told why there is no data, and one click mends the expression', async (page, { url }) => {
  await page.goto(url + queryPath('node_cpu_seconds_total{mode="idel"}'));
  await page.getByRole('button', { name: 'Use mode="idle"' }).click();
  await seeGraph(page);
  await page.goto(url + queryPath('node_lood1'));
  await page.getByRole('button', { name: 'Use node_load1', exact: true }).click();
  await seeGraph(page);
  await page.goto(url + queryPath('node_cpu_seconds_total / node_load1'));
  await page.getByRole('button', { name: 'Match without cpu, mode' }).click();
  await seeGraph(page);
  await page.goto(url + queryPath('node_load1 > bool 1 > 5', { limit_line: '0' }));
  await see(page, /No fault.*> 5/);
});

check('keeps what it shows over back, forward and reload', async (page, { url }) => {
  await page.goto(`${url}query?g0.expr=up&g0.range_input=15m`);
  await seeGraph(page);
  await page.getByRole('radio', { name: 'Table' }).click();
  await page.waitForFunction(() => !document.querySelector('.uplot'));
  await page.goBack();
  await seeGraph(page);
  await page.goForward();
  await page.waitForFunction(() => !document.querySelector('.uplot'));
  await page.reload();
  await page.waitForSelector('.cm-content');
  assert.equal(await page.locator('.cm-content').textContent(), 'up');
  assert.equal(await page.getByRole('radio', { name: 'Table' }).getAttribute('aria-checked'), 'true');

  await page.goto(`${url}targets`);
  await page.getByRole('radio', { name: /^Down/ }).click();
  await page.fill('.filter', 'node');
  await page.waitForFunction(() => location.search.includes('search=node'));
  await page.reload();
  await page.waitForSelector('.filter');
  assert.equal(await page.getByRole('radio', { name: /^Down/ }).getAttribute('aria-checked'), 'true');
  assert.equal(await page.inputValue('.filter'), 'node');
});

check('shows texts from data as text', async (page, { url }) => {
  await page.goto(url + queryPath('odd_texts'));
  await seeGraph(page);
  for (const text of Object.values(ODD_TEXTS)) {
    const cell = page.locator('.rows bdi').filter({ hasText: text.slice(0, 20) });
    assert.equal(await cell.first().textContent(), text);
  }
  assert.equal(await page.locator('.rows b, .rows img, .rows script').count(), 0);
  assert.match(await page.title(), /Narthex$/);
});

check('shows every digit in a table, and a readable form beside it', async (page, { url }) => {
  await page.goto(url + queryPath('node_memory_MemTotal_bytes or vector(1234567)', { tab: 'table' }));
  await page.getByRole('row', { name: /^25769803776 24 GiB/ }).waitFor();
  await page.getByRole('row', { name: /^1234567 1.235 M/ }).waitFor();
});

check('saves the points of a graph as CSV', async (page, { url }) => {
  await page.goto(url + queryPath('label_replace(vector(2), "a", "=1", "", "")', { range_input: '5m' }));
  await page.getByText('More').click();
  const saved = page.waitForEvent('download');
  await page.getByRole('button', { name: 'Save points as CSV' }).click();
  const parts = await (await (await saved).createReadStream()).toArray();
  assert.match(parts.join(''), /^a,time,value\n('=1,[\d:.TZ-]{24},2\n){10,}$/);
});

check('draws two expressions in one graph, with a step and a logarithmic axis', async (page, { url }) => {
  await page.goto(url + queryPath('sum  by(job)(node_memory_MemTotal_bytes)', { range_input: '5m' }));
  await page.getByText('More').click();
  await page.getByRole('button', { name: 'Format the expression' }).click();
  await page.getByRole('region', { name: 'sum by (job) (node_memory_MemTotal_bytes)' }).waitFor();
  await page.getByLabel('Y axis').selectOption('log');
  await page.getByLabel('Step').fill('7s');
  await page.getByLabel('Step').press('Enter');
  await page.getByRole('button', { name: 'Add an expression to this graph' }).click();
  await page.locator('.cm-content').nth(1).fill('rate(up)');
  await page.getByRole('button', { name: 'Draw this expression, too' }).click();
  await page.getByRole('button', { name: 'Use rate(up[5m])' }).click();
  await page.reload();
  await see(page, 'Logarithmic scale');
  await see(page, 'step 7s');
  await page
    .getByRole('row', { name: /rate\(up\[5m\]\)/ })
    .first()
    .waitFor();
  await page.getByRole('row', { name: /25.77 G.*sum by/ }).waitFor();
  assert.equal(await page.locator('.uplot').count(), 1);
});

check('completes a name with dots to one in quotes', async (page, { url }) => {
  await page.route(METRIC_NAMES, (route) =>
    route.fulfill({ json: { status: 'success', data: ['http.server.active'] } }),
  );
  await page.goto(url);
  await page.waitForSelector('.cm-content:focus');
  await page.keyboard.type('http.ser', { delay: 40 });
  await page.getByRole('option', { name: 'http.server.active' }).click();
  assert.equal(await page.locator('.cm-content').textContent(), '{"http.server.active"}');
});

check('runs an expression that ends with a bracket, also after a pause', async (page, { url }) => {
  await page.goto(url);
  await page.waitForSelector('.cm-content:focus');
  await page.locator('.cm-content').fill('sum(up)');
  await page.waitForTimeout(5 * PROPOSALS_IGNORE_KEYS_MS);
  await page.keyboard.press('Enter');
  assert.equal(await page.locator('.cm-content').textContent(), 'sum(up)');
  await seeGraph(page);
});

check('runs a name that the list of metrics lacks, not a keyword that contains it', async (page, { url }) => {
  await page.route(METRIC_NAMES, (route) => route.fulfill({ json: { status: 'success', data: [] } }));
  await page.goto(url);
  await page.waitForSelector('.cm-content:focus');
  await page.keyboard.type('up', { delay: 40 });
  await page.waitForSelector('.cm-tooltip-autocomplete');
  await page.waitForTimeout(PROPOSALS_IGNORE_KEYS_MS);
  await page.keyboard.press('Enter');
  assert.equal(await page.locator('.cm-content').textContent(), 'up');
});

check('opens no proposals for a field that was left', async (page, { url }) => {
  let answer;
  const isLeft = new Promise((resolve) => (answer = resolve));
  await page.route(METRIC_NAMES, (route) => isLeft.then(() => route.continue()));
  await page.goto(url);
  await page.waitForSelector('.cm-content:focus');
  await page.keyboard.type('node_lo', { delay: 60 });
  await page.locator('.cm-content').blur();
  answer();
  await page.waitForTimeout(5 * PROPOSALS_IGNORE_KEYS_MS);
  assert.equal(await page.locator('.cm-tooltip-autocomplete').count(), 0);
});

check('marks the place of an error', async (page, { url }) => {
  await page.goto(url + queryPath('sum(up) bz (job)'));
  await page.waitForSelector('.place mark');
  assert.equal(await page.locator('.place mark').textContent(), 'b');
});

check('filters and excludes by a label of a series, and sums by another', async (page, { url }) => {
  await page.goto(url + queryPath('rate(node_cpu_seconds_total[1m])', { range_input: '5m' }));
  await page.getByRole('button', { name: 'mode 4' }).click();
  await see(page, /^4 series/);
  await page.goBack();
  await see(page, /^16 series/);
  await page.locator('.rows .row.opens').first().click();
  await page.getByTitle('Add cpu!=').click();
  await see(page, /^12 series/);
});

check('zooms by dragging, and selects a series by a click on its line', async (page, { url }) => {
  await page.goto(url + queryPath('node_load1', { range_input: '15m' }));
  await seeGraph(page);
  const plot = await page.locator('.u-over').boundingBox();
  const newest = { x: plot.x + plot.width - 2, y: plot.y + plot.height / 2 };
  await page.mouse.move(newest.x, newest.y);
  await page.locator('.tooltip').waitFor();
  await page.mouse.click(newest.x, newest.y);
  await see(page, '1 selected');
  await page.mouse.move(plot.x + plot.width / 2, newest.y);
  await page.mouse.down();
  await page.mouse.move(newest.x, newest.y, { steps: 4 });
  await page.mouse.up();
  await page.waitForFunction(() => location.search.includes('end_input'));
  await page.getByRole('button', { name: 'Back to now' }).click();
  await page.waitForFunction(() => !location.search.includes('end_input'));
});

check('explains what each part of an expression returned', async (page, { url }) => {
  await page.goto(url + queryPath('sum(rate(node_cpu_seconds_total[1m]))', { show_tree: '1' }));
  await page.getByRole('treeitem', { name: /^rate.*16 series/ }).waitFor();
  await page.getByRole('treeitem', { name: /^sum.*1 series/ }).waitFor();
});

check('explains which steps came from the result cache', async (page, { url }) => {
  await until(async () =>
    (await (await fetch(`${url}api/v1/query?query=node_cpu_seconds_total`)).text()).includes('mode'),
  );
  await page.goto(url + queryPath('sum(node_cpu_seconds_total)', { show_tree: '1', tab: 'graph', range_input: '1h' }));
  await page.getByRole('row', { name: /^this querier .*node_cpu_seconds_total/ }).waitFor();
  await page.getByRole('button', { name: 'Run again' }).click();
  await see(page, /\d+ of \d+ steps came from the result cache/);
  await page.getByRole('radio', { name: 'Without the cache' }).click();
  await see(page, 'steps were computed: the request bypasses the cache.');
});

check('works below any path', async (page, narthex) => {
  const proxy = await startReverseProxy(narthex.url, '/monitoring/narthex');
  const base = `http://127.0.0.1:${proxy.address().port}/monitoring/narthex/`;
  const outside = [];
  page.on('request', (request) => request.url().startsWith(base) || outside.push(request.url()));
  await page.goto(base + queryPath('up'));
  await seeGraph(page);
  await page.getByRole('link', { name: /^Targets/ }).click();
  await see(page, 'targets is down');
  assert.equal(page.url(), `${base}targets`);
  await page.reload();
  await see(page, 'targets is down');
  assert.deepEqual(outside, []);
  proxy.close();
  proxy.closeAllConnections();
});

check('ends a query on the server with Stop', async (page, narthex) => {
  // 300 functions for each of 2.6 million steps take longer than this test waits.
  const value = `${'sin('.repeat(300)}vector(time())${')'.repeat(300)}`;
  await page.goto(narthex.url + queryPath(`sum_over_time(${value}[30d:1s])`, { range_input: '1h' }));
  await page.getByRole('button', { name: 'Stop' }).waitFor();
  await until(async () => (await narthex.metric('prometheus_engine_queries')) === 1);
  await page.getByRole('button', { name: 'Stop' }).click();
  await page.getByRole('button', { name: 'Run' }).waitFor();
  await until(async () => (await narthex.metric('prometheus_engine_queries')) === 0);
});

check('lists a running query, cancels it, and counts it among the slowest', async (page, { api, url }) => {
  const query = `sum_over_time(${'cos('.repeat(300)}vector(time())${')'.repeat(300)}[30d:1s])`;
  const asked = fetch(`${api}/api/v1/query`, { method: 'POST', body: new URLSearchParams({ query }) });
  await page.goto(`${url}status?show=queries&search=cos`);
  await page.getByRole('button', { name: 'Cancel' }).click();
  assert.equal((await asked).ok, false);
  await see(page, 'No running query matches');
  await page.getByRole('treegrid', { name: 'Slowest' }).getByText('sum_over_time(cos(').waitFor();
});

check('copies the lines that block a slow query or its dashboard', async (page, { api, url, folder }) => {
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  const slow = (value) => `sum_over_time(vector(time())[3d:1s])\n  unless blockable{a='${value}'}`;
  for (const [query, button] of [
    [slow('short "é"'), 'Copy for this query'],
    [slow(`long ${'é'.repeat(2000)}`), 'Copy for this query'],
    [slow('board'), 'Copy for its dashboard'],
  ]) {
    const request = { method: 'POST', headers: { 'X-Dashboard-Uid': 'd' }, body: new URLSearchParams({ query }) };
    const status = async () => (await fetch(`${api}/api/v1/query`, request)).status;
    assert.equal(await status(), 200);
    await page.goto(`${url}status?show=queries&search=${query.match(/'(\w+)/)[1]}`);
    await page.getByRole('treegrid', { name: 'Slowest' }).getByText('blockable').click();
    await page.getByRole('button', { name: button }).click();
    await see(page, 'Copied');
    writeFileSync(`${folder}/tenants.yml`, await page.evaluate(() => navigator.clipboard.readText()));
    await until(async () => (await status()) === 400);
  }
});

check('lists every firing of an alert, however short', async (page, { api, url }) => {
  const labels = (job) => ({ __name__: 'ALERTS', alertname: 'TargetDown', alertstate: 'firing', job });
  const firings = [100, 80, 60].map((minutes) => [labels(`ago-${minutes}`), 1, Date.now() - minutes * 60e3]);
  assert.ok((await remoteWrite(api, firings)).ok);
  await page.goto(`${url}rules?search=TargetDown`);
  await page.getByRole('row', { name: /TargetDown/ }).click();
  await page.getByRole('button', { name: 'When did it fire?' }).click();
  for (const text of ['ago-100', 'ago-80', 'ago-60', 'still firing']) {
    await page.getByLabel('Episodes', { exact: true }).getByText(text).first().waitFor();
  }
});

check('asks for outages between the steps of bands, and does not rank that query', async (page, { api, url }) => {
  await page.goto(url + queryPath('up{job="shop"}', { range_input: '1w' }));
  await see(page, 'A step is red if the value was 0 at any time within it.');
  const ranked = await (await fetch(`${api}/api/v1/status/queries`)).text();
  assert.doesNotMatch(ranked, /min_over_time\(up|count\(up == 0/);
});

check('says how many series the server has read before its answer begins', async (page, { url }) => {
  const slow = `sum_over_time(${'cos('.repeat(280)}vector(time())${')'.repeat(280)}[90d:1s])`;
  await page.goto(url + queryPath(`count(node_cpu_seconds_total) + ${slow}`, { tab: 'table' }));
  await see(page, 'Running, 16 series read');
});

check('goes on after a restart of the server', async (page, narthex) => {
  await page.goto(narthex.url + queryPath('up', { range_input: '5m' }));
  await seeGraph(page);
  await narthex.stop();
  await page.getByRole('button', { name: 'Run' }).click();
  await see(page, /^Last result:/);
  await see(page, 'Narthex is not responding.');
  await narthex.launch();
  await page.getByText('Narthex is not responding.').waitFor({ state: 'hidden' });
  await page.getByText(/^Last result:/).waitFor({ state: 'hidden' });
  await seeGraph(page);
});

check('has names and roles for screen readers, and enough contrast', async (page, { url }) => {
  const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
  const paths = ['', queryPath('node_cpu_seconds_total', { show_tree: '1' }), 'targets', 'series', 'status', 'cluster'];
  for (const path of paths) {
    await page.goto(url + path);
    await page.waitForSelector('h1');
    await page.waitForLoadState('networkidle');
    await page.evaluate(axe);
    const { violations } = await page.evaluate(() => window.axe.run());
    const faults = violations.map(({ id, nodes }) => `${path}: ${id}: ${nodes[0].html}`);
    assert.deepEqual(faults, []);
  }
});

check(
  'has no page that is wider than a phone',
  async (page, { url }) => {
    const paths = [
      '',
      queryPath('up'),
      queryPath('odd_texts'),
      'targets',
      'alerts',
      'cluster',
      'series',
      'status',
      'config',
      'flags',
    ];
    for (const path of paths) {
      await page.goto(url + path);
      await page.waitForLoadState('networkidle');
      assert.equal(await isWiderThanScreen(page), false, `${path} is too wide`);
    }
  },
  PHONE,
);
