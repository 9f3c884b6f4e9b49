// The modules that need no browser.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { loadModule } from './lab/load-module.mjs';

// The module of preferences asks the browser for its theme.
globalThis.matchMedia = () => new EventTarget();

const { RangeReader } = await loadModule('src/query/answer/range-reader.ts');
const { readHeatmap } = await loadModule('src/query/answer/heatmap.ts');
const { narrowByLabel } = await loadModule('src/promql/narrow.ts');
const { parseComparison } = await loadModule('src/promql/syntax.ts');
const { readQueryState, writeQueryState } = await loadModule('src/query/panel-address.ts');
const { formatDuration, parseDuration } = await loadModule('src/format/duration.ts');
const { formatTicks, formatValue } = await loadModule('src/format/number.ts');
const { formatReadable } = await loadModule('src/format/unit.ts');
const { mendExpression } = await loadModule('src/promql/mends.ts');
const { mergeWarnings } = await loadModule('src/api/warnings.ts');
const { chooseTenants, parseTenants, refusalOf, tenantHeaderOf } = await loadModule('src/tenants/tenant-choice.ts');
const { pointsAsCsv, tableAsCsv } = await loadModule('src/query/copies.ts');
const { tableOfInstant, tableOfRange } = await loadModule('src/query/answer/series-table.ts');
const { labelFilter, textFilter } = await loadModule('src/components/text-filter.ts');
const { linesForQuery } = await loadModule('src/status/blocking-lines.ts');
const { findLines } = await loadModule('src/status/configuration-search.ts');

const RANGE_RESPONSE = JSON.stringify({
  status: 'success',
  data: {
    resultType: 'matrix',
    result: [
      {
        metric: { __name__: 'a', text: '}]"\\, 서울' },
        values: [
          [100, '1'],
          [110.5, '-0.25'],
          [120, '1.5e+300'],
        ],
      },
      { metric: {}, values: [[110.5, '12345678901234567890']] },
      {
        metric: { a: 'b' },
        values: [
          [100, 'NaN'],
          [110.5, '+Inf'],
          [120, '-Inf'],
        ],
      },
      {
        metric: { native: 'yes' },
        histograms: [[120, { count: '7', sum: '3', buckets: [[0, '1', '2', '7']] }]],
      },
    ],
    stats: { samples: { totalQueryableSamples: 42 } },
  },
  warnings: ['slow'],
});

function readInChunks(text, size) {
  const reader = new RangeReader(100, 10, 3);
  const bytes = new TextEncoder().encode(text);
  for (let at = 0; at < bytes.length; at += size) reader.push(bytes.subarray(at, at + size));
  return reader.finish();
}

test('a range response is read alike, however it is cut into chunks', () => {
  for (const size of [1, 2, 3, 7, 64, 1e6]) {
    const { metrics, values, buckets, stats, warnings } = readInChunks(RANGE_RESPONSE, size);
    assert.deepEqual(metrics, [{ __name__: 'a', text: '}]"\\, 서울' }, {}, { a: 'b' }, { native: 'yes' }]);
    assert.deepEqual([...values.slice(0, 3)], [1, -0.25, 1.5e300]);
    assert.deepEqual([...values.slice(3, 6)], [NaN, 12345678901234567890, NaN]);
    assert.deepEqual([...values.slice(6, 9)], [NaN, Infinity, -Infinity]);
    assert.deepEqual([...values.slice(9)], [NaN, NaN, 7]);
    assert.deepEqual(buckets, [[], [], [[1, 2, 7]]]);
    assert.equal(stats.samples.totalQueryableSamples, 42);
    assert.deepEqual(warnings, ['slow']);
  }
});

test('a range response that ends early is an error, one without series is not', () => {
  assert.throws(() => readInChunks(RANGE_RESPONSE.slice(0, 200), 64));
  const empty = '{"status":"success","data":{"resultType":"matrix","result":[]}}';
  assert.deepEqual(readInChunks(empty, 5).metrics, []);
});

test('a classic histogram becomes cells, each without the smaller buckets', () => {
  const metrics = ['+Inf', '0.5', '1'].map((le) => ({ path: '/', le }));
  const { bounds, cells } = readHeatmap({ metrics, steps: 1, values: Float64Array.of(10, 4, 9) });
  assert.deepEqual(bounds, [0, 0.5, 1, Infinity]);
  assert.deepEqual([...cells.slice(0, 3)], [4, 5, 1]);
});

test('a matcher is added to the selectors that give the label, in place of one for the same label', () => {
  const check = (expression, expected) => assert.equal(narrowByLabel(expression, 'job', '=', 'a"b'), expected);
  check('up', 'up{job="a\\"b"}');
  check('up{}', 'up{job="a\\"b"}');
  check('up{x="1", }', 'up{x="1", job="a\\"b", }');
  check('a * on (i) group_left (job) b', 'a * on (i) group_left (job) b{job="a\\"b"}');
  check('a / scalar(sum(a)) unless b', 'a{job="a\\"b"} / scalar(sum(a)) unless b');
  check('rate(x{job=~"c.*"}[5m]) / up', 'rate(x{job="a\\"b"}[5m]) / up{job="a\\"b"}');
  check('{"metric.name"}', '{"metric.name", job="a\\"b"}');
});

test('only a comparison with a number has a limit', () => {
  const check = (expression, expected) => assert.deepEqual(parseComparison(expression), expected);
  check('rate(x[5m]) > 0.5', { left: 'rate(x[5m])', operator: '>', limit: 0.5 });
  check('(up == 0)', { left: 'up', operator: '==', limit: 0 });
  check('up > bool 0', undefined);
  check('up > on(job) down', undefined);
  check('1 > 2', undefined);
  check('up', undefined);
});

test('the address of the Query page says everything, and old links are understood', () => {
  const state = readQueryState('g0.expr=up&g0.tab=0&g0.range_input=2h&g0.end_input=2026-12-24+10:00:00&g0.stacked=1');
  assert.deepEqual(state.range, { lengthMs: 7200e3, endMs: Date.UTC(2026, 11, 24, 10) });
  assert.equal(state.panels[0].isStacked, true);
  assert.equal(state.panels[0].view, 'graph');
  const panels = [
    { ...state.panels[0], compareWith: '1d', showsExemplars: true, showsLimit: false, stepSeconds: 30 },
    { ...state.panels[0], joined: ['b', ''], yAxis: 'log', asLines: true, filter: 'job=a' },
    {
      ...state.panels[0],
      yAxis: 'zero',
      sort: { by: 'label:a', descending: true },
      selected: ['x', 'y'],
      hidesOthers: true,
    },
    { ...state.panels[0], expression: 'a{b="c&d"}', view: 'table', showsExplanation: true },
  ];
  const written = writeQueryState({ ...state, panels, refreshSeconds: 15 });
  assert.deepEqual(readQueryState(written.split('?')[1]), { ...state, panels, refreshSeconds: 15 });
  const empty = readQueryState('g0.range_input=6h');
  assert.deepEqual(readQueryState(writeQueryState(empty).split('?')[1]).range, empty.range);
});

test('the name of a metric gives the unit of its readable value', () => {
  const check = (value, metric, expected) => assert.equal(formatReadable(value, metric), expected);
  assert.match(formatReadable(1798000000, 'node_boot_time_seconds'), /^2026-12-2\d /);
  assert.match(formatReadable(1798000000, 'job_last_success_unixtime'), /^2026-12-2\d /);
  check(3 * 2 ** 30, 'node_memory_MemFree_bytes', '3.0 GiB');
  check(0.25, 'node_disk_io_time_seconds_total', '250 ms');
  check(0.25, 'cpu_ratio', '25 %');
  check(2000, 'request_size_bytes_count', '');
  check(1234567, '', '1.235 M');
});

test('usual mistakes are mended', () => {
  const range = 'expected type range vector in call to function "rate", got instant vector';
  const check = (expression, expected, error = '') => assert.equal(mendExpression(expression, error), expected);
  check('rate(a) / rate(b{c="d"}) + rate(e[1m])', 'rate(a[5m]) / rate(b{c="d"}[5m]) + rate(e[1m])', range);
  check('rate(sum(a))', 'rate((sum(a))[5m:])', range);
  check('rate(a{b="$__range"}[$__rate_interval])', 'rate(a{b="$__range"}[5m])');
  check('sum by (a.b) (http.active{c.d="e.f"}) + g.h', 'sum by ("a.b") ({"http.active", "c.d"="e.f"}) + {"g.h"}');
  check('sum(up) bz (job) > 1.5', undefined);
});

test('a fault that two responses report for different times is shown once', () => {
  const missing = (group, hour) => `group ${group}: samples since 2026-01-01T0${hour}:00:00Z may be missing`;
  const first = [missing(0, 1), missing(0, 2)];
  assert.deepEqual(mergeWarnings([first, [missing(0, 3), missing(1, 3)]]), [...first, missing(1, 3)]);
});

test('no cell of a copied table is a formula', () => {
  const csvOf = (text, value) => tableAsCsv(tableOfInstant([{ metric: { a: text }, value: [0, value] }]), [0]);
  const check = (text, value, expected) => assert.equal(csvOf(text, value), `a,value\n${expected}`);
  check('=1+1', '-2.5', "'=1+1,-2.5");
  check(' @SUM(A1)', '-Inf', "' @SUM(A1),-Inf");
  check('a;=1\t+2\n-3', '1', `"a;'=1\t'+2\n'-3",1`);
  check('a-b', '1', 'a-b,1');
});

test('the points of a graph are saved without gaps, and no cell is a formula', () => {
  const metrics = [{ '=a': '@x', value: 'b,"c"' }, { '=a': '@x' }];
  const values = Float64Array.of(-0.1, NaN, 1e300, Infinity);
  const data = { metrics, values, start: 100, stepSeconds: 0.5, steps: 2, warnings: [], infos: [] };
  assert.equal(
    pointsAsCsv(tableOfRange(data), [0, 1]).join(''),
    `'=a,label_value,time,value
'@x,"b,""c""",1970-01-01T00:01:40.000Z,-0.1
'@x,,1970-01-01T00:01:40.000Z,1e+300
'@x,,1970-01-01T00:01:40.500Z,+Inf
`,
  );
});

test('durations are written as PromQL reads them', () => {
  for (const text of ['5m', '1h30m', '2w', '10d', '1y', '500ms'])
    assert.equal(formatDuration(parseDuration(text)), text);
  assert.equal(parseDuration('soon'), undefined);
});

test('values have four digits and a unit prefix', () => {
  const check = (value, expected) => assert.equal(formatValue(value), expected);
  check(0, '0');
  check(0.123456, '0.123');
  check(12.3456, '12.35');
  check(99999, '99999');
  check(123456, '123.5 k');
  check(1798112756, '1.798 G');
  check(-5, '−5');
  check(0.00000123, '1.23e−6');
  check(Infinity, '+Inf');
  check(NaN, 'NaN');
});

test('the ticks of an axis differ', () => {
  assert.deepEqual(formatTicks([0, 0.5, 1]), ['0', '0.5', '1']);
  assert.deepEqual(formatTicks([1234567000, 1234567250]), ['1.234567 G', '1.23456725 G']);
  assert.deepEqual(formatTicks([0.9999, 0.99995, 1]), ['0.9999', '0.99995', '1']);
  assert.deepEqual(formatTicks([-1.0001e-7, -1e-7]), ['−1.0001e−7', '−1e−7']);
});

test('the headings of a CSV differ', () => {
  const table = tableOfInstant([{ metric: { value: 'a', label_value: 'b' }, value: [0, '+Inf'] }]);
  assert.equal(tableAsCsv(table, [0]), 'label_label_value,label_value,value\na,b,+Inf');
});

test('a filter takes words and matchers as people type them', () => {
  const labels = { job: 'node-shard', zone: 'zone-a', 'a.b': 'say "hi",\n{x} \\' };
  const matches = (filter) =>
    textFilter(filter)(['--web.listen', 'up{env="prod"} == 0', '/probe?module=http_2xx&x'], labels);
  const matching = [
    '',
    ' ',
    '-',
    'Node -zone-b',
    '--web.listen',
    '"== 0"',
    'job=node-shard',
    'job=',
    'job!=node',
    '-job=node',
    'module=http_2xx',
    'job = "node-shard"',
    "JOB='NODE-shard'",
    'job="no',
    '{job=~"node.*", zone!="b"}',
    'job=~(?i)NODE-\\w+',
    'job!~"node"',
    '-job="node"',
    'team=""',
    'team!=a',
    'env="prod"',
    'env=prod',
    'up{env="prod"}',
    labelFilter(labels),
  ];
  const others = [
    'shop',
    '-zone-a',
    '--storage',
    'job="node"',
    'job=node',
    'job=shard',
    'job!=node-shard',
    '-job=node-shard',
    'module=http',
    'env=pro',
    'nv=prod',
    'job=~"node"',
    'job=~"("',
    'team=',
    'team!=""',
    'ob=node',
    'env="pro"',
    '"0 =="',
  ];
  assert.deepEqual([...matching, ...others].filter(matches), matching);
});

test('a search in the configuration shows the lines that a hit belongs to', () => {
  const yaml = [
    'global:',
    '  scrape_interval: 15s',
    'scrape_configs:',
    '- job_name: a',
    '  static_configs:',
    '  - targets:',
    '    - x:1',
  ];
  const numbers = (search) => findLines(yaml, search).map(({ number }) => number);
  assert.deepEqual(numbers('x:1'), [3, 4, 5, 6, 7]);
  assert.deepEqual(numbers('interval'), [1, 2]);
  assert.equal(numbers('').length, yaml.length);
});

test('the address chooses the tenants, as far as the server allows', () => {
  const listed = (name) => ({ name, rights: name === 'closed' ? [] : ['read'] });
  for (const [operator, names, inAddress, chosen, refusal] of [
    [true, ['a', 'main'], '', ['main']],
    [true, ['closed', 't10', 't9'], '', ['t9']],
    [true, ['a', 'b', 'main'], 'b|a||b', ['a', 'b']],
    [true, ['closed'], '', [], 'This server needs a token.'],
    [true, ['closed', 'main'], 'closed', ['closed'], 'The tenant closed needs a token.'],
    [true, ['main'], 'main|x', ['main', 'x'], 'The tenant x is not in the tenants file.'],
    [false, ['b', 'a'], '', ['a', 'b']],
    [false, ['a', 'b'], 'b', ['b'], 'A gateway sets the tenants of all requests: a, b.'],
    [false, ['closed'], '', [], 'This token lacks the “read” permission.'],
    [false, [], 'a', ['a'], 'This server needs a token or a password.'],
  ]) {
    const status = { enabled: true, operator, default: 'main', tenants: names.map(listed) };
    assert.deepEqual(chooseTenants(status, parseTenants(inAddress)), chosen);
    assert.equal(refusalOf(status, chosen), refusal);
  }
});

test('the link of an alert opens its graph also with a tenant', () => {
  assert.equal(readQueryState('g0.expr=up&g0.tab=1&tenant=a').panels[0].view, 'graph');
});

test('the search between steps reads every sample where that is exact', async () => {
  const { excursionsOf } = await loadModule('src/promql/syntax.ts');
  const check = (left, operator, limit, isBinary, expected) => {
    const options = { stepSeconds: 1800, resolutionSeconds: 60, isBinary };
    assert.equal(excursionsOf({ left, operator, limit }, options).expression, expected);
  };
  check('up{a="b"} # c', '==', 0, true, 'min_over_time(up{a="b"}[30m]) == 0');
  check('up', '!=', 1, true, 'min_over_time(up[30m]) != 1');
  check('failed', '==', 1, true, 'max_over_time(failed[30m]) == 1');
  check('free', '<=', 5, false, 'min_over_time(free[30m]) <= 5');
  check('state', '==', 3, false, 'max_over_time(((state) == 3)[30m:60s])');
  check('a or b', '==', 0, true, 'min_over_time(((a or b) == 0)[30m:60s])');
});

test('a graph shows an outage between two steps, also of a series that no step has', () => {
  const metrics = ['a', 'b'].map((job) => ({ __name__: 'up', job }));
  const data = { steps: 3, metrics, values: Float64Array.of(1, 1, 1, 1, 1, 1) };
  const found = { steps: 3, metrics: [{ job: 'b' }, { job: 'c' }], values: Float64Array.of(NaN, NaN, 0, 0, NaN, NaN) };
  const table = tableOfRange(data, undefined, found);
  assert.deepEqual(table.metrics[2], { __name__: 'up', job: 'c' });
  assert.deepEqual([...table.range.drawn.values], [1, 1, 1, 1, 1, 0, 0, NaN, NaN]);
  assert.deepEqual([...table.range.min], [1, 0, 0]);
  assert.deepEqual([...table.last], [1, 1, NaN]);
  assert.deepEqual([...table.range.avg], [1, 1, NaN]);
});

test('a query across tenants is blocked at the first of them, and keeps the defaults', () => {
  const entry = '      - pattern: "x > 1"\n        reason: too slow\n';
  assert.equal(linesForQuery('x > 1', 'a|b'), `tenants:\n  a:\n    extra_blocked_queries:\n${entry}`);
  assert.match(linesForQuery('x > 1'), /^defaults:\n {2}blocked_queries:\n/);
});

test('reads all tenants only if the server permits it', () => {
  const status = { enabled: true, operator: true, default: 'a', tenants: [{ name: 'a', rights: ['read'] }] };
  assert.match(refusalOf(status, ['@all']), /authenticated operator/);
  assert.equal(refusalOf({ ...status, canReadAll: true }, ['@all']), undefined);
  assert.equal(tenantHeaderOf(['@all']), '@all');
  assert.match(linesForQuery('x > 1', '@all'), /^defaults:/);
});
