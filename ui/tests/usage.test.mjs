// What the Series page says could be saved, before an API that is made up.
import assert from 'node:assert/strict';
import { describePage, isWiderThanScreen, PHONE, see } from './lab/page-test.mjs';
import { someUsage, startStubServer } from './lab/stub-server.mjs';

const routes = someUsage();
const usage = routes['status/usage'];
let asked;
let answer = usage;

const check = describePage(
  async () => {
    const server = await startStubServer({ ...routes, 'status/usage': (parameters) => answer((asked = parameters)) });
    server.url = `http://127.0.0.1:${server.address().port}/series?show=usage`;
    return server;
  },
  (server) => {
    server.close();
    server.closeAllConnections();
  },
);

check('dates what is unused, and copies the lines as the server wrote them', async (page, { url }) => {
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write']);
  await page.goto(url);
  await see(page, /1 of 4 metrics, with 2,400 series, not queried since \d{4}-\d\d-\d\d/);
  await see(page, 'when recording began');
  await page.getByRole('row', { name: /^9,990 10,000 .* http_requests_total unused: user_id/ }).click();
  await see(page, 'these lines save 9,990 of 10,000 series');
  await see(page, 'would lose user_id');
  await page.getByRole('button', { name: 'Copy' }).first().click();
  await see(page, 'Copied');
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), usage().metrics[0].lines[0].yaml);
});

check('offers nothing for what is sent on, and lists selectors without a name apart', async (page, { url }) => {
  await page.goto(url);
  await page.getByRole('row', { name: /node_load1 sent on/ }).click();
  await see(page, 'its use there is unknown');
  assert.equal(await page.getByRole('button', { name: 'Copy' }).count(), 0);
  await page.getByText('1 selector without a metric name').click();
  await see(page, '{job="node"}');
});

check('counts only the uses of the chosen time, and warns of a short one', async (page, { url }) => {
  answer = () => ({ ...usage(), since: Date.now() - 60e3 });
  await page.goto(`${url}&range=30d`);
  await see(page, 'That is a short time');
  assert.ok(Math.abs(Date.now() / 1000 - 30 * 86400 - asked.get('since')) < 60);
  answer = usage;
});

check(
  'fits the lines on a phone',
  async (page, { url }) => {
    await page.goto(url);
    for (const name of [/http_requests_total/, /größe/]) {
      await page.getByRole('row', { name }).first().click();
      await page.locator('.lines').first().waitFor();
      assert.equal(await isWiderThanScreen(page), false);
    }
  },
  PHONE,
);
