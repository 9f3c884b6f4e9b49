// Trying an alert on the past, and rules that read nothing, before a real server.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Narthex } from './lab/narthex.mjs';
import { copy, describePage, isWiderThanScreen, PHONE, queryPath, see, seeGraph, until } from './lab/page-test.mjs';
import { remoteWrite } from './lab/remote-write.mjs';

const RULES = `
groups:
  - name: shop
    rules:
      - { alert: Mistyped, expr: 'queue_lenght > 5' }
      - { alert: Gone, expr: 'last_over_time(heartbeat[3s]) == 0' }
      - { alert: Missing, expr: 'absent(nothing_at_all) and vector(0) > 1' }
      - alert: LongQueue
        expr: queue_length > 5
        for: 90s
        labels: { severity: page }
        annotations: { summary: '{{ $labels.queue }} has <b>{{ $value }}</b>' }
      - alert: ManyLabels
        expr: label_replace(label_replace(label_replace(vector(1), "namespace", "a-long-namespace", "", ""), "pod", "a-pod-with-a-long-name", "", ""), "container", "and-its-container", "", "")
`;

async function start() {
  const narthex = await Narthex.start({
    files: { 'rules.yml': 'groups: []' },
    configuration: () => 'global: { evaluation_interval: 1s }\nrule_files: [rules.yml]',
  });
  // A sample each minute. The queue is long for 2, 7 and 10 minutes.
  const lengths = [...'0000000099000000999999900000009999999999000000000000000000000000'].map(Number);
  const nowMs = Math.floor(Date.now() / 1000) * 1000;
  const labels = { __name__: 'queue_length', queue: 'orders' };
  const samples = lengths.map((length, minute) => [labels, length, nowMs - (63 - minute) * 60e3]);
  samples.push([{ __name__: 'orders_open' }, 1, nowMs - 600e3], [{ __name__: 'orders_opened' }, 1, nowMs]);
  samples.push([{ __name__: 'orders_open_max' }, 1, nowMs - 600e3]);
  assert.ok((await remoteWrite(narthex.api, samples)).ok);
  // The rules come after the samples, because the first diagnosis of a rule stays for a minute.
  writeFileSync(join(narthex.folder, 'rules.yml'), RULES);
  narthex.process.kill('SIGHUP');
  await until(async () => {
    await remoteWrite(narthex.api, [[{ __name__: 'heartbeat' }, 1]]);
    const gone = (await (await fetch(`${narthex.api}/api/v1/rules`)).json()).data.groups[0]?.rules[1];
    return gone?.health === 'ok' && !gone.emptySelectors;
  });
  return narthex;
}

const check = describePage(start, (narthex) => narthex.remove());

check('tries a query as an alert, follows its changes, and copies the rule', async (page, { url }) => {
  await page.goto(url + queryPath('queue_length > 5', { range_input: '1h' }));
  await page.getByRole('button', { name: 'Try as an alert' }).click();
  await see(page, 'It would have fired 2 times, for 7 min in all.');
  await seeGraph(page);
  assert.equal(await page.locator('.timeline .firing').count(), 2);
  await page.getByLabel('For', { exact: true }).fill('8m');
  await page.keyboard.press('Enter');
  await see(page, 'It would have fired once, for 2 min.');
  await page.reload();
  const copied = await copy(page, 'Copy as YAML');
  assert.match(
    copied,
    /\n {6}- alert: NameIt\n {8}expr: "queue_length > 5"\n {8}for: 8m\n {8}labels:\n {10}severity: /,
  );
  await page.locator('.cm-content').fill('queue_lenght > 5');
  await page.getByRole('button', { name: 'Run' }).click();
  await see(page, 'It would not have fired in this time.');
  await see(page, 'queue_lenght has no samples in this range');
});

check(
  'tries a loaded rule with its labels and annotations, on a phone',
  async (page, { url }) => {
    await page.goto(`${url}rules?search=LongQueue`);
    await page.getByRole('row', { name: /LongQueue/ }).click();
    const link = new URL(await page.getByRole('link', { name: 'Try as an alert' }).getAttribute('href'), url);
    assert.equal(link.searchParams.get('g0.range_input'), '3h');
    let requestCount = 0;
    page.on('request', (request) => (requestCount += request.url().endsWith('/api/v1/preview')));
    // The graph comes well after the table, which is empty.
    await page.route('**/query_range', (route) => setTimeout(() => route.continue(), 500));
    await page.goto(link.href);
    await seeGraph(page);
    await see(page, /It would have fired 3 times/);
    assert.equal(requestCount, 1);
    await page.getByLabel('Episodes', { exact: true }).getByText('orders').first().click();
    await see(page, 'orders has <b>9</b>');
    assert.equal(await isWiderThanScreen(page), false);
  },
  PHONE,
);

check('lists the rules that read nothing, first those that used to, with the nearest name', async (page, server) => {
  await until(async () => (await (await fetch(`${server.api}/api/v1/rules`)).text()).includes('"hasMatched":true'));
  await page.goto(`${server.url}alerts`);
  await page.getByRole('button', { name: /2 rules find no series now/ }).click();
  const names = page.getByRole('row').getByText(/^(Gone|Mistyped|Missing|LongQueue)$/);
  await names.first().waitFor();
  assert.deepEqual(await names.allTextContents(), ['Gone', 'Mistyped']);
  await page.getByRole('row', { name: /Mistyped/ }).click();
  await page.getByRole('button', { name: 'Use queue_length' }).click();
  await seeGraph(page);
});

check('suggests the new name of a metric that has ended', async (page, { url }) => {
  await page.goto(url + queryPath('orders_open', { range_input: '1m' }));
  await page.getByRole('button', { name: 'Use orders_opened' }).waitFor();
  assert.equal(await page.getByRole('button', { name: /^Use / }).count(), 1);
});

check(
  'keeps the labels of an alert within its row, and all views on the screen of a phone',
  async (page, { url }) => {
    await page.goto(`${url}rules?search=ManyLabels`);
    await page.getByRole('row', { name: /ManyLabels/ }).click();
    const row = page.getByRole('treegrid', { name: 'Alerts' }).locator('.body .row');
    const [outer, inner] = [await row.boundingBox(), await row.locator('.labels').boundingBox()];
    assert.ok(inner.y >= outer.y && inner.y + inner.height <= outer.y + outer.height, JSON.stringify([outer, inner]));
    assert.ok(await page.locator('.choice').evaluate((choice) => choice.scrollWidth <= choice.clientWidth));
  },
  PHONE,
);
