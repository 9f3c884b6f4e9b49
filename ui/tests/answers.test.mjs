// What the page shows, filters and exports agrees with the data of a real server.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { findBinary, Narthex } from './lab/narthex.mjs';
import { copy, describePage, PHONE, queryPath, see, seeGraph, until } from './lab/page-test.mjs';
import { remoteWrite } from './lab/remote-write.mjs';

const RULES = `
groups:
  - name: shop
    rules:
      - alert: HighLoad
        expr: last_over_time(load[1d]) > 0
        labels: { severity: '{{ if eq $labels.host "web-37" }}critical{{ else }}warning{{ end }}' }
        annotations: { runbook_url: 'https://wiki.example/{{ $labels.host }}', description: "first\\nsecond" }
      - { alert: Endless, expr: vector(1) / 0, labels: { severity: warning } }
      - { alert: Slow, expr: 'last_over_time(load{host=~"web-[12]"}[1d])', for: 1d }
`;

const MINUTE = 60e3;
const nowMs = Math.floor(Date.now() / MINUTE) * MINUTE;

/** Labels, and the value by its age in minutes; undefined where there is none. */
const SERIES = [
  ...Array.from({ length: 40 }, (_, i) => [
    { __name__: 'load', host: `web-${i}`, env: i === 5 ? 'staging' : 'prod', zone: `z${i % 2}` },
    () => 33 + i,
  ]),
  [{ __name__: 'queue' }, (age) => (age <= 50 && age > 10 ? 9 : 0)],
  [{ __name__: 'large' }, (age) => 1_234_567_000 + 10 * age],
  [{ __name__: 'ended', value: 'v' }, (age) => (age > 20 ? 1 : undefined)],
  [{ __name__: 'ALERTS', alertname: 'OfASender', alertstate: 'firing' }, () => 1],
];

async function start() {
  const narthex = await Narthex.start({
    files: { 'rules.yml': RULES },
    flags: ['--web.enable-admin-api'],
    configuration: () => 'global: { evaluation_interval: 1s }\nrule_files: [rules.yml]',
  });
  const samples = Array.from({ length: 61 }, (_, step) =>
    SERIES.map(([labels, valueAt]) => [labels, valueAt(60 - step), nowMs - (60 - step) * MINUTE]),
  );
  assert.ok(
    (
      await remoteWrite(
        narthex.api,
        samples.flat().filter(([, value]) => value !== undefined),
      )
    ).ok,
  );
  await until(async () => (await (await fetch(`${narthex.api}/api/v1/alerts`)).json()).data.alerts.length === 43);
  return narthex;
}

const check = describePage(start, (narthex) => narthex.remove());

const rows = (page, name) => page.getByRole('treegrid', { name, exact: true }).locator('.body .row');
const view = (page, name) => page.getByRole('radio', { name, exact: true });
const iso = (ms) => new Date(ms).toISOString().slice(0, 19);
/** A graph that ends at the last sample. */
const graph = (expression, more) => queryPath(expression, { range_input: '1h', end_input: iso(nowMs), ...more });

async function look(page, name) {
  if (process.env.SHOTS) await page.screenshot({ path: `${process.env.SHOTS}/${name}.png` });
}

/** Changes the rules in each response. */
function changeRules(page, change) {
  return page.route('**/api/v1/rules', async (route) => {
    const json = await (await route.fetch()).json();
    change(json.data.groups[0].rules);
    await route.fulfill({ json });
  });
}

check(
  'the preview of an alert does not depend on the zoom, also in the command',
  async (page, { api, url, folder }) => {
    const draft = { alert: 'Long', for: '5m', interval: '1m' };
    const start = iso(nowMs - 45 * MINUTE).replace('T', ' ');
    const zoomed = { range_input: '2m', end_input: iso(nowMs - 20 * MINUTE) };
    for (const [range, length] of [
      [{}, '35 min'],
      [zoomed, '2 min'],
    ]) {
      await page.goto(url + graph('queue > 5', { ...draft, ...range }));
      await see(page, `It would have fired once, for ${length}.`);
      await rows(page, 'Episodes').getByText(start).waitFor();
    }
    const file = join(folder, 'long.yml');
    writeFileSync(file, 'groups: [{ name: g, interval: 1m, rules: [{ alert: Long, expr: queue > 5, for: 5m }] }]');
    const times = [`--start=${iso(nowMs - 22 * MINUTE)}Z`, `--end=${iso(nowMs - 20 * MINUTE)}Z`];
    const { stdout } = await promisify(execFile)(findBinary(), [
      'tool',
      'preview',
      'rules',
      `--url=${api}`,
      ...times,
      file,
    ]);
    assert.match(stdout, /^Long: (once|1 time).*for 2m/);
  },
  { viewport: { width: 1280, height: 860 }, timezoneId: 'UTC' },
);

check('all counts of alerts agree, and each alert has its own severity, value and links', async (page, { url }) => {
  await page.goto(`${url}series`);
  await page.getByRole('link', { name: 'Alerts 41 firing' }).click();
  await see(page, '41 alerts are firing.');
  await Promise.all([view(page, 'Firing 41').waitFor(), view(page, 'Pending 2').waitFor()]);
  assert.match(await rows(page, 'Rules').first().textContent(), /HighLoad40 alerts.*critical, warning/);
  await page.getByRole('row', { name: /^Firing Endless/ }).click();
  await rows(page, 'Alerts').getByText('+Inf').waitFor();
  await page.getByRole('row', { name: /^Firing HighLoad/ }).click();
  await rows(page, 'Alerts').getByText('critical').click();
  await page.locator('dd').getByText('70', { exact: true }).waitFor();
  assert.equal(await page.locator('dd', { hasText: 'first' }).innerText(), 'first\nsecond');
  assert.equal(await page.getByRole('link', { name: 'Runbook' }).getAttribute('href'), 'https://wiki.example/web-37');
  await look(page, 'alerts');
  await page.getByRole('link', { name: 'Graph of this alert' }).click();
  await seeGraph(page);
  assert.match((await rows(page, 'Series').allTextContents()).join('|'), /^[^|]*web-37[^|]*$/);
  for (const restore of [() => page.goBack(), () => page.reload()]) {
    await restore();
    await page.getByRole('link', { name: 'Graph of this alert' }).waitFor();
  }
});

check('tells pending, held and unevaluated from firing', async (page, { url }) => {
  await changeRules(page, ([load, endless, slow]) => {
    load.alerts[0].state = 'pending';
    endless.alerts[0].heldBecause = 'Its data is missing.';
    Object.assign(slow, { state: 'unknown', alerts: [] });
  });
  await page.goto(`${url}alerts`);
  await page.getByRole('row', { name: /^Firing HighLoad 39 alerts/ }).waitFor();
  await page.getByRole('row', { name: /^Held Endless Its data is missing/ }).waitFor();
  await page.getByRole('link', { name: 'Alerts 40 firing' }).waitFor();
  await view(page, 'Pending 1').click();
  await page.getByRole('row', { name: /^Pending HighLoad/ }).waitFor();
  await view(page, 'All rules 3').click();
  await page.getByRole('row', { name: /^40 firing shop/ }).click();
  await page.getByRole('row', { name: /39 firing, 1 pending/ }).waitFor();
  await page.getByRole('row', { name: /^Not run yet Slow/ }).waitFor();
});

check('a filter selects single alerts, and keeps the view', async (page, { url }) => {
  await page.goto(`${url}alerts`);
  for (const [filter, count] of Object.entries({
    'env=prod -env=staging': 39,
    'severity="warning"': 40,
    'host=web-3': 1,
    'env=prod': 39,
    'host=web-37': 1,
  })) {
    await page.getByRole('searchbox').fill(filter);
    assert.equal(await view(page, `Firing ${count}`).getAttribute('aria-checked'), 'true');
  }
  await rows(page, 'Rules').click();
  await rows(page, 'Alerts').first().waitFor();
  assert.match((await rows(page, 'Alerts').allTextContents()).join('|'), /^[^|]*web-37[^|]*$/);
  // The rule stays open.
  await page.getByRole('searchbox').fill('host=web-38');
  await rows(page, 'Alerts').getByText('web-38').waitFor();
});

check('filters flags, dashboards and label values', async (page, { api, url }) => {
  await page.goto(`${url}flags?search=--web.listen`);
  await see(page, '--web.listen-address');
  assert.equal(await page.locator('.body .row:not(:has-text("--web.listen"))').count(), 0);
  await fetch(`${api}/api/v1/query?query=count(queue)`, { headers: { 'X-Dashboard-Uid': 'checkout-board' } });
  await page.goto(`${url}status?show=queries&search=checkout-board`);
  await rows(page, 'Most frequent').getByText('count(queue)').waitFor();
  await page.goto(`${url}series?show=pairs&search=env="prod"`);
  await page.getByRole('row', { name: /env=prod/ }).click();
  await page.getByRole('link', { name: 'Query its series' }).click();
  await page.getByRole('region', { name: '{env="prod"}' }).waitFor();
  // The link leads to an instant query, for which the other samples may be too old by now.
  assert.ok((await remoteWrite(api, [[{ __name__: 'recent', zone: 'z1' }, 1]])).ok);
  await page.goto(`${url}series?show=labels&search=zone`);
  await page.getByRole('row', { name: /zone/ }).click();
  await page.getByRole('link', { name: 'Query its values' }).click();
  await page.getByRole('row', { name: /z1/ }).waitFor();
});

check('ticks and summaries of a large value differ', async (page, { url }) => {
  await page.addInitScript(() => {
    const { fillText } = CanvasRenderingContext2D.prototype;
    window.drawnTexts = new Set();
    CanvasRenderingContext2D.prototype.fillText = function (text, ...rest) {
      window.drawnTexts.add(text);
      fillText.call(this, text, ...rest);
    };
  });
  await page.goto(url + graph('large'));
  await page.getByRole('row', { name: /1.234567 G 1.234567 G 1.2345673 G 1.2345676 G/ }).waitFor();
  await page.waitForFunction(() => [...window.drawnTexts].filter((text) => text.endsWith(' G')).length >= 4);
  await look(page, 'large');
});

check('a lone spike stands out of a density plot', async (page, { url }) => {
  const spike = `(load{host="web-0"} * 0 + 500 and on () vector(time()) == ${(nowMs - 30 * MINUTE) / 1000}) or load * 1`;
  await page.goto(url + graph(spike, { step_input: '60' }));
  await seeGraph(page);
  // In the upper half, only the spike is drawn over the faint grid.
  await page.waitForFunction(() => {
    const canvas = document.querySelector('.uplot > div > canvas');
    const { width, height } = canvas;
    const { data } = canvas.getContext('2d').getImageData(width / 4, height / 4, width / 2, 1);
    return data.some((red, at) => at % 4 === 0 && ((255 - red) * data[at + 3]) / 255 > 80);
  });
  await look(page, 'spike');
});

check('a graph that is drawn again frees the earlier ones', async (page, { url }) => {
  await page.goto(url + graph('queue'));
  await seeGraph(page);
  await page.evaluate(() => (window.plots = []));
  for (let count = 0; count < 8; count++) {
    await page.evaluate(() => window.plots.push(new WeakRef(document.querySelector('.uplot'))));
    await page.getByRole('button', { name: 'Run' }).click();
    await page.waitForFunction(() => ![null, window.plots.at(-1).deref()].includes(document.querySelector('.uplot')));
  }
  const session = await page.context().newCDPSession(page);
  await until(async () => {
    await session.send('HeapProfiler.collectGarbage');
    return page.evaluate(() => window.plots.filter((plot) => plot.deref()).length <= 3);
  });
});

check('a series that has ended has no value', async (page, { url }) => {
  await page.goto(url + graph('ended'));
  await seeGraph(page);
  await rows(page, 'Series').click();
  await see(page, 'no value at the end of the range');
  await page.getByText('More').click();
  assert.equal(await copy(page, 'Copy table as CSV'), '__name__,label_value,value,min,avg,max\nended,v,,1,1,1');
});

check(
  'exports have the series that are shown, in their order, and the address restores them',
  async (page, { url }) => {
    const exported = async () => {
      await page.getByText('More').click();
      const hosts = (await copy(page, /Copy table as CSV/)).match(/web-\d+/g);
      const saved = page.waitForEvent('download');
      await page.getByRole('button', { name: 'Save points as CSV' }).click();
      const points = (await (await (await saved).createReadStream()).toArray()).join('');
      assert.deepEqual([...new Set(points.match(/web-\d+/g))], hosts);
      return hosts;
    };
    await page.goto(url + graph('load > 70', { filter: 'host=~"web-(1|2|38)"' }));
    await seeGraph(page);
    await page.getByRole('button', { name: 'max' }).click();
    await page.getByRole('button', { name: 'max' }).click();
    await page.reload();
    await seeGraph(page);
    assert.deepEqual(await exported(), ['web-1', 'web-2', 'web-38']);
    assert.match(await copy(page, 'Copy as curl'), /'query=load'$/);
    await see(page, 'CSV has the 3 series shown; curl returns all 40.');
    await look(page, 'exports');

    await page.keyboard.press('Escape');
    await rows(page, 'Series').nth(1).getByRole('button').click();
    await page.getByLabel('Hide others').click();
    await page.reload();
    await seeGraph(page);
    assert.deepEqual(await exported(), ['web-2']);
    await page.keyboard.press('Escape');
    await page.getByRole('searchbox').fill('host="web-7"');
    await page.getByLabel('Hide others').waitFor({ state: 'hidden' });
    await page.reload();
    await seeGraph(page);
    assert.deepEqual(await exported(), ['web-7']);
    await page.goBack();
    await see(page, '1 selected');
  },
);

check('keeps a range that was chosen before the first query, and a question mark', async (page, { url }) => {
  await page.goto(url);
  await page.getByLabel('Range').selectOption({ label: 'Last 6 hours' });
  await page.locator('.cm-content').fill('queue');
  await page.getByRole('button', { name: 'Run' }).click();
  await seeGraph(page);
  assert.equal(await page.getByLabel('Range').inputValue(), String(6 * 60 * MINUTE));
  await page.goto(`${url}query?g0.range_input=6h&g0.expr=load{host=~"web-11?"}`);
  await see(page, /^2 series in/);
});

check('marks an error after wide characters, and explains bad steps', async (page, { url }) => {
  await page.goto(url + queryPath('sum(up{city="東京"}) bz (job)'));
  await page.locator('.place').waitFor();
  assert.match(await page.locator('.place').innerHTML(), /\) <mark>b<\/mark>z/);

  await page.goto(url + graph('load # a comment'));
  await page.getByRole('button', { name: /^zone/ }).first().click();
  await see(page, /^2 series in/);
  await page.getByText('More').click();
  const enterStep = async (text) => {
    await page.getByLabel('Step').fill(text);
    await page.keyboard.press('Enter');
  };
  await enterStep('abc');
  assert.match(await page.getByLabel('Step').evaluate((field) => field.validationMessage), /such as/);
  await enterStep('5 m');
  await see(page, 'step 5m');
  await enterStep('0.1');
  await page.getByRole('button', { name: 'Choose the step automatically' }).click();
  await see(page, /step \d+s/);
});

check('a query that is cancelled on Status is not sent again', async (page, { api, url }) => {
  const slow = `sum_over_time(${'cos('.repeat(300)}vector(time())${')'.repeat(300)}[90d:1s])`;
  const running = async () => (await (await fetch(`${api}/api/v1/status/queries`)).json()).data.running;
  await page.clock.install();
  await page.goto(url + graph(slow, { tab: 'table' }));
  const status = await page.context().newPage();
  await status.goto(`${url}status?show=queries&search=cos`);
  await status.getByRole('button', { name: 'Cancel' }).click();
  await see(page, /cancell?ed/);
  await page.clock.fastForward(6e3);
  await page.getByRole('button', { name: 'Run' }).waitFor();
  await until(async () => !(await running()).some(({ query }) => query.includes('cos')));
});

check('works by keyboard alone, from an alert to its graph and an export', async (page, { url }) => {
  const press = async (...keys) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  const tabTo = async (target) => {
    await target.waitFor();
    for (let count = 0; !(await target.evaluate((element) => element === document.activeElement)); count++) {
      assert.ok(count < 60, `Tab does not reach ${target}`);
      await press('Tab');
    }
  };
  const openFirstRow = async (name) => {
    await tabTo(page.getByRole('treegrid', { name, exact: true }));
    await press('ArrowDown');
    await page.locator('.row.active').waitFor();
    await press('Enter');
  };
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  await page.goto(`${url}flags`);
  await see(page, '--config.file');
  await press('?');
  await see(page, 'Query, Targets, Senders, Alerts');
  await press('Escape');
  await page.getByRole('dialog').waitFor({ state: 'hidden' });
  await press('g', 'w');
  await see(page, 'Connections');
  await press('g', 'a');
  await see(page, 'alerts are firing');
  await press('/');
  await page.keyboard.type('web-37');
  await view(page, 'Firing 1').waitFor();
  await openFirstRow('Rules');
  await openFirstRow('Alerts');
  await tabTo(page.getByRole('link', { name: 'Graph of this alert' }));
  await press('Enter');
  await seeGraph(page);
  await tabTo(page.locator('.menu summary'));
  await press('Enter');
  await tabTo(page.getByRole('button', { name: 'Copy table as CSV' }));
  await press('Enter');
  await until(async () => /web-37,70/.test(await page.evaluate(() => navigator.clipboard.readText())));
});

check(
  'a long error leaves room for the page on a phone',
  async (page, { url }) => {
    const problem = { name: 'N', severity: 'warning', node: null, description: 'It fails. '.repeat(400) };
    await page.route('**/status/problems', (route) => route.fulfill({ json: { status: 'success', data: [problem] } }));
    await page.goto(`${url}alerts`);
    await see(page, 'It fails.');
    await see(page, 'alerts are firing');
    assert.ok((await page.locator('.headline').boundingBox()).y < PHONE.viewport.height / 3);
    await look(page, 'phone');
  },
  PHONE,
);
