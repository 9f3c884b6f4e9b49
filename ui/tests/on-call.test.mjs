// What somebody on call does, from the link of an alert to what has changed, before a real server.
import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import { createRequire } from 'node:module';
import { promisify } from 'node:util';
import { ODD_TEXTS } from './lab/exporter.mjs';
import { loadModule } from './lab/load-module.mjs';
import { findBinary, Narthex } from './lab/narthex.mjs';
import { copy, describePage, isWiderThanScreen, PHONE, queryPath, see, seeGraph, until } from './lab/page-test.mjs';
import { remoteWrite } from './lab/remote-write.mjs';

const RULES = `
groups:
  - name: machines
    rules:
      - { alert: Down, expr: 'up{job="node"} == 0' }
      - { alert: Hot, expr: 'temperature > 90', for: 1m }
      - { alert: Full, expr: 'vector(85) > 80', labels: { severity: warning } }
      - { alert: Full, expr: 'vector(85) > 95', labels: { severity: critical } }
      - { alert: Unwanted, expr: 'vector(1)' }
      - { alert: Exhausted, expr: 'pool_connections > 90' }
      - { alert: NoPartner, expr: 'load / machine_info > 1' }
`;

const PAYMENTS = `# TYPE pay_seconds summary
pay_seconds_sum 2
pay_seconds_count 4
# TYPE refund_seconds histogram
refund_seconds_sum 2
refund_seconds_count 4
# TYPE pay_bucket gauge
pay_bucket 1
`;

const MINUTE = 60e3;
const startMs = Math.floor(Date.now() / 1000) * 1000;
const between = (age, oldest, newest) => age <= oldest && age > newest;
const hosts = Array.from({ length: 30 }, (_, i) => `host${String(i).padStart(2, '0')}`);
const shop = { instance: 'shop:80', job: 'shop' };

/** Labels, and the value by its age in minutes; undefined where there is none. */
const SERIES = [
  ...hosts.flatMap((instance) => [
    [
      { __name__: 'up', job: 'node', instance },
      (age) => Number(!((instance === 'host27' && age < 3) || (instance === 'host20' && between(age, 48, 40)))),
    ],
    [{ __name__: 'temperature', instance }, (age) => (instance === 'host25' && between(age, 130, 120) ? 99 : 40)],
  ]),
  [
    { __name__: 'ALERTS', alertname: 'Hot', alertstate: 'firing', instance: 'host25' },
    (age) => (between(age, 129, 120) ? 1 : undefined),
  ],
  ...['a', 'b', 'c'].flatMap((instance, i) => [
    [{ __name__: 'load', instance, zone: `z${i % 2}` }, () => i + 1],
    [{ __name__: 'machine_info', instance, team: i ? 'shop' : '$1 "x"' }, () => 1],
  ]),
  [{ __name__: 'pool_connections', ...shop, pool: ODD_TEXTS.markup }, (age) => (age < 3 ? 100 : 12)],
  [{ __name__: 'pool_size', ...shop }, () => 100],
  [{ __name__: 'retired_total' }, (age) => (age > 100 ? 200 - age : undefined)],
  [{ __name__: 'rare_total' }, (age) => (age <= 0 ? 1 : undefined)],
];

function samplesAt(timeMs) {
  const samples = SERIES.map(([labels, valueAt]) => [labels, valueAt((startMs - timeMs) / MINUTE), timeMs]);
  return samples.filter(([, value]) => value !== undefined);
}

/** The Alertmanager, and the target of payments. */
const peer = { links: new Map(), status: 200 };
let timer;

async function start() {
  peer.server = http.createServer(async (request, response) => {
    if (request.method === 'GET') return response.writeHead(200, { 'content-type': 'text/plain' }).end(PAYMENTS);
    for (const { labels, generatorURL } of JSON.parse(Buffer.concat(await request.toArray()))) {
      peer.links.set(labels.alertname, generatorURL.slice(generatorURL.indexOf('graph?')));
    }
    response.writeHead(peer.status).end();
  });
  await new Promise((resolve) => peer.server.listen(0, '127.0.0.1', resolve));
  const targets = `static_configs: [{ targets: ["127.0.0.1:${peer.server.address().port}"] }]`;
  const narthex = await Narthex.start({
    files: { 'rules.yml': RULES },
    flags: ['--rules.alert.resend-delay=1s'],
    configuration: () => `
global: { scrape_interval: 1s, evaluation_interval: 1s }
rule_files: [rules.yml]
scrape_configs: [{ job_name: payments, ${targets} }]
alerting:
  alert_relabel_configs: [{ action: drop, source_labels: [alertname], regex: Unwanted }]
  alertmanagers: [{ ${targets} }]
`,
  });
  const past = Array.from({ length: 301 }, (_, step) => samplesAt(startMs - ((300 - step) * MINUTE) / 2));
  assert.ok((await remoteWrite(narthex.api, past.flat())).ok);
  timer = setInterval(() => remoteWrite(narthex.api, samplesAt(Date.now())), MINUTE / 2);
  await until(() => ['Down', 'Full', 'Exhausted'].every((name) => peer.links.has(name)));
  // One process sends an alert before it writes the series, and the page asks for episodes only once.
  await until(async () => (await query(narthex.api, 'ALERTS{alertname="Down"}')).length > 0);
  return narthex;
}

const check = describePage(start, async (narthex) => {
  clearInterval(timer);
  await narthex.remove();
  peer.server.close();
  peer.server.closeAllConnections();
});

const seriesRows = (page) => page.getByRole('treegrid', { name: 'Series' }).locator('.body .row');

async function query(api, expression, time) {
  const body = new URLSearchParams({ query: expression, ...(time && { time }) });
  const response = await (await fetch(`${api}/api/v1/query`, { method: 'POST', body })).json();
  assert.equal(response.status, 'success', `${expression}: ${response.error}`);
  return response.data.result;
}

check('the link of an alert names its rule, and lists the offenders first, marked', async (page, { url }) => {
  await page.goto(url + peer.links.get('Down'));
  await see(page, /Down has been firing since .*host27/);
  await seeGraph(page);
  const rows = await seriesRows(page).allTextContents();
  assert.match(rows[0], /host27== 0$/);
  assert.match(rows[1], /host20Earlier$/);
  assert.match(rows[2], /host00$/);
  await page.reload();
  await see(page, /Down has been firing since/);
});

check('the link of an alert that has ended opens at its firing', async (page, { url }) => {
  await page.goto(url + queryPath('temperature > 90', { tab: '1' }));
  await see(page, /Hot last fired from .*host25/);
  await seeGraph(page);
  assert.match(await seriesRows(page).first().textContent(), /99host25Earlier$/);
  await page.goto(url + queryPath('load > 2', { tab: '1' }));
  await seeGraph(page);
  assert.match(await seriesRows(page).first().textContent(), /> 2$/);
});

check('a week shows an outage of minutes', async (page, { url }) => {
  const end_input = new Date(startMs).toISOString().slice(0, 19);
  for (const expression of ['up == 0', 'min by (instance) (up) < 1']) {
    await page.goto(url + queryPath(expression, { range_input: '1w', end_input, step_input: '1800' }));
    await see(page, 'A step shows the value that met the condition');
    // The last, lowest, average and highest value.
    await page.getByRole('row', { name: / 1 0 1 1 .*host20 Earlier/ }).waitFor();
  }
});

check('episodes belong to one rule, not to its name', async (page, { url }) => {
  for (const [severity, expected] of Object.entries({ warning: 'still firing', critical: 'It has not fired' })) {
    await page.goto(`${url}rules?search=severity%3D${severity}`);
    await page.getByRole('row', { name: /Full/ }).click();
    await page.getByRole('button', { name: 'When did it fire?' }).click();
    await see(page, expected);
  }
});

check('Filter and Exclude split a result by a label, and change no value', async (page, { api, url }) => {
  const { narrowByLabel } = await loadModule('src/promql/narrow.ts');
  const time = startMs / 1000;
  const ask = async (expression) => (await query(api, expression, time)).map((one) => JSON.stringify(one)).sort();
  for (const expression of [
    'load * on (instance) group_left (team) machine_info',
    'machine_info * on ("instance") group_right (team) load > 1 # comment',
    'load / ignoring (zone, team) machine_info',
    'load / on () group_left sum(load)',
    'load / scalar(sum(load))',
    'sum by (team) (load * on (instance) group_left (team) machine_info)',
    'load and on (instance) machine_info',
    'load unless load{zone="z1"}',
    'load{zone="z0"} or 2 * load{zone="z1"} or machine_info or vector(0)',
    'load{zone="z0"} or on (instance) machine_info',
    'label_replace(machine_info, "owner", "$1", "team", "(.*)") == 1',
    'label_join(load, "zone", "-", "zone", "instance")',
    'count_values("value", load)',
    'quantile_over_time(0.5, (-load offset 1m)[5m:1m])',
    'absent(nothing{job="a"})',
  ]) {
    const all = await ask(expression);
    assert.ok(all.length, expression);
    for (const [label, value] of all.flatMap((one) => Object.entries(JSON.parse(one).metric))) {
      if (label === '__name__') continue;
      for (const operator of ['=', '!=']) {
        const narrowed = narrowByLabel(expression, label, operator, value);
        const expected = all.filter((one) => (JSON.parse(one).metric[label] === value) === (operator === '='));
        assert.deepEqual(await ask(narrowed), expected, narrowed);
      }
    }
  }
  await page.goto(url + queryPath('load * on (instance) group_left (team) machine_info', { tab: 'table' }));
  await page.getByRole('row', { name: /shop/ }).first().click();
  await page.getByTitle('Add team="').click();
  await see(page, /^2 series/);
  await page.getByRole('row', { name: /z1/ }).click();
  await page.getByTitle('Add zone!=').waitFor();
  assert.equal(await page.getByTitle('Add team!=').count(), 0);
});

check('every kind of metric in the list leads to a graph', async (page, { api, url }) => {
  await until(async () => (await query(api, 'rate(pay_seconds_count[1m])')).length > 0);
  for (const [name, expected] of Object.entries({
    pay_seconds: /^rate\(pay_seconds_sum\[5m]\) \/ rate\(pay_seconds_count\[5m]\)$/,
    refund_seconds: /^rate\(refund_seconds_sum/,
    pay_bucket: /^pay_bucket$/,
    rare_total: /rare_total/,
    retired_total: /^rate\(retired_total\[5m]\)$/,
  })) {
    await page.goto(`${url}query`);
    await page.getByRole('row', { name: /^pay_seconds summary/ }).waitFor();
    await page.getByRole('grid', { name: 'Metrics' }).getByText(name, { exact: true }).click();
    await seeGraph(page);
    assert.match(new URL(page.url()).searchParams.get('g0.expr'), expected);
  }
});

check(
  'a counter has no rate in the list if its second sample is after the end of the graph',
  async (page, { api, url }) => {
    const endMs = Math.floor(Date.now() / 1000) * 1000 - 1000;
    const samples = [endMs - 1000, endMs + 100].map((timeMs, value) => [{ __name__: 'young_total' }, value, timeMs]);
    assert.ok((await remoteWrite(api, samples)).ok);
    await page.clock.setFixedTime(endMs + 500);
    await page.goto(`${url}query`);
    await page.getByRole('grid', { name: 'Metrics' }).getByText('young_total', { exact: true }).click();
    await page.waitForURL(/g0\.expr/);
    assert.equal(new URL(page.url()).searchParams.get('g0.expr'), 'young_total');
    await seeGraph(page);
  },
);

check('the copied YAML is a rule file, also where the page has no secure context', async (page, { url }) => {
  const annotations = JSON.stringify({ ...ODD_TEXTS, control: '\x7f\x85\u2028', yes: 'no' });
  await page.goto(url + queryPath('load # a: "b"\n  > 2', { alert: 'null', interval: '30s', for: '5m', annotations }));
  await see(page, /It would have fired/);
  await page.evaluate(() => (navigator.clipboard.writeText = undefined));
  const input = await copy(page, 'Copy as YAML');
  assert.match(execFileSync(findBinary(), ['tool', 'check', 'rules'], { input, encoding: 'utf8' }), /1 rule/);
  assert.match(input, /\n {4}interval: 30s\n/);
});

check('the copied curl command returns what the page shows', async (page, { url }) => {
  const expression = `label_replace(load{instance="a"}, "a", '$1 & \`b\` !c', "zone", "(.*)") # it's\n+ 1`;
  for (const [tab, resultType] of Object.entries({ graph: 'matrix', table: 'vector' })) {
    await page.goto(url + queryPath(expression, { tab, range_input: '1h', step_input: '60' }));
    await (tab === 'graph' ? seeGraph(page) : see(page, /^1 series/));
    await page.getByText('More').click();
    const command = await copy(page, 'Copy as curl');
    const { data } = JSON.parse((await promisify(execFile)('sh', ['-c', command])).stdout);
    assert.equal(data.resultType, resultType);
    assert.equal(data.result[0].metric.a, 'z0 & `b` !c');
    assert.equal(data.result[0].values?.length, tab === 'graph' ? 61 : undefined);
  }
});

check('a stopped query stays stopped until its user runs it', async (page, { url }) => {
  const askedFor = (request) => new URLSearchParams(request.postData() ?? '').get('query');
  let slowCount = 0;
  await page.route('**/api/v1/query', (route) =>
    askedFor(route.request()) === 'load' ? slowCount++ : route.continue(),
  );
  // The default range of a young server is known only after the stop.
  let release;
  const isStopped = new Promise((resolve) => (release = resolve));
  await page.route('**/status/runtimeinfo', async (route) => {
    await isStopped;
    const now = new Date().toISOString();
    await route.fulfill({ json: { status: 'success', data: { startTime: now, serverTime: now } } });
  });
  await page.route('**/api/v1/query', (route) =>
    askedFor(route.request()).includes('last_over_time(up')
      ? route.fulfill({ json: { status: 'success', data: { resultType: 'vector', result: [] } } })
      : route.fallback(),
  );
  await page.goto(`${url + queryPath('load')}&g1.expr=pool_size&g1.tab=table&refresh=5s`);
  const [slow, other] = ['load', 'pool_size'].map((name) => page.getByRole('region', { name }));
  await until(() => slowCount > 0);
  await slow.getByRole('button', { name: 'Stop' }).click();
  await see(page, 'Stopped.');
  const countAtStop = slowCount;
  release();
  await other.getByRole('button', { name: 'Run' }).click();
  for (let refresh = 0; refresh < 2; refresh++)
    await page.waitForRequest((request) => askedFor(request) === 'pool_size');
  assert.equal(slowCount, countAtStop);
  await slow.getByRole('button', { name: 'Run' }).click();
  await until(() => slowCount > countAtStop);
});

check('an empty answer, a preview and a rule show the reason of the server', async (page, { api, url }) => {
  const reasonOf = async (expression) => {
    const search = new URLSearchParams({ query: expression, only: 'reasons' });
    return (await (await fetch(`${api}/api/v1/explain?${search}`)).json()).data.reasons[0].text;
  };
  await page.goto(url + queryPath('load != load', { tab: 'table' }));
  await see(page, 'No fault.');
  await see(page, await reasonOf('load != load'));
  await page.goto(url + queryPath('load > 5', { alert: 'Busy', range_input: '5m' }));
  await page.getByRole('region', { name: 'Preview of the alert' }).getByText('No fault.').waitFor();
  await page.goto(url + queryPath('pool_connections{pool="x"}', { tab: 'table' }));
  await see(page, 'Finds nothing.');
  assert.equal(await page.locator('.reason').locator('b, img, script').count(), 0);
  await page.goto(url + queryPath('retired_total', { range_input: '15m' }));
  await page.getByRole('button', { name: 'Go to that time' }).click();
  await seeGraph(page);

  const text = await reasonOf('load / machine_info > 1');
  await until(async () => (await (await fetch(`${api}/api/v1/rules`)).text()).includes('noPartner'), 90_000);
  await page.goto(`${url}alerts?show=empty`);
  await page
    .getByRole('row', { name: /NoPartner/ })
    .getByText(text)
    .click();
  await page
    .getByRole('button', { name: /^Match/ })
    .first()
    .click();
  await seeGraph(page);
});

async function assertAccessible(page) {
  await page.evaluate(readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8'));
  const { violations } = await page.evaluate(() => window.axe.run());
  assert.deepEqual(
    violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`),
    [],
  );
  assert.equal(await isWiderThanScreen(page), false);
}

check(
  'an alert leads to what has changed in its instance, and on to a graph, on a phone',
  async (page, { url }) => {
    await page.goto(url + peer.links.get('Exhausted'));
    await seeGraph(page);
    await assertAccessible(page);
    await page.getByRole('link', { name: 'instance shop:80' }).click();
    const row = page.getByRole('listitem').filter({ hasText: /pool_connections rose from 12 to 100/ });
    await row.getByText(ODD_TEXTS.markup).waitFor();
    assert.match(await row.locator('.sparkline path').getAttribute('d'), /^M[\d. ]+h0(L[\d. ]+){10,}$/);
    assert.equal(await page.getByText('pool_size').count(), 0);
    await assertAccessible(page);
    await row.getByRole('link').click();
    await seeGraph(page);
  },
  PHONE,
);

check('a range that is selected in a graph leads to what has changed in it', async (page, { url }) => {
  await page.goto(url + queryPath('pool_size', { range_input: '1h' }));
  await seeGraph(page);
  const { x, y, width } = await page.locator('.u-over').boundingBox();
  await page.mouse.move(x + width * 0.5, y + 50);
  await page.mouse.down();
  await page.mouse.move(x + width * 0.7, y + 50, { steps: 4 });
  await page.mouse.up();
  await page.locator('a[href*="range_input=1"][href*="m"]:not([href*="=1h"])', { hasText: 'What changed in' }).click();
  await see(page, 'No unusual change was found');
  assert.equal(await page.getByLabel('Selector').inputValue(), '{instance="shop:80"}');
  await page.getByRole('button', { name: 'Back to now' }).click();
  await see(page, /pool_connections rose/);
  await page.getByLabel('Selector').fill('{instance=');
  await page.keyboard.press('Enter');
  await see(page, 'This needs a series selector');
  assert.equal(await page.getByText('invalid parameter').count(), 0);
  await page.getByLabel('Selector').fill('{instance="nowhere"}');
  await page.keyboard.press('Enter');
  await see(page, 'No series matches this selector');
});

check('each alert says whether an Alertmanager has taken it', async (page, { api, url }) => {
  const open = async (rule, state, word) => {
    const search = new URLSearchParams({ 'rule_name[]': rule });
    await until(async () => (await (await fetch(`${api}/api/v1/rules?${search}`)).text()).includes(`"${state}"`));
    await page.goto(`${url}rules?search=${rule}`);
    await page.getByRole('row', { name: rule }).click();
    await page.getByRole('treegrid', { name: 'Alerts' }).getByText(word).click();
  };
  await open('Down', 'taken', 'Taken');
  await see(page, 'An Alertmanager has taken it.');
  await open('Unwanted', 'dropped', 'Dropped');
  await see(page, 'alert_relabel_configs drop it');
  peer.status = 400;
  await open('Down', 'failed', 'Failed');
  await see(page, /api\/v2\/alerts: .*400/);
  await see(page, /The last notification of \d alerts? failed/);
  peer.status = 200;
});
