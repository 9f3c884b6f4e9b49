// Why an answer is empty, found with plain queries, so that it works with every Prometheus.
import { countSeries, queryVector } from '../../api/instant';
import { loadMetricNames } from '../../api/metric-names';
import { BACKGROUND, request } from '../../api/request';
import type { QueryData } from '../../api/types';
import { formatElapsed, parseDuration } from '../../format/duration';
import { labelName, quote } from '../../format/labels';
import { formatCount } from '../../format/number';
import { parseSelectors, withoutMatcher, type Matcher, type Selector } from '../../promql/selectors';
import { similarNames } from '../../promql/similar-names';
import {
  flatten,
  isFilter,
  isLiteral,
  isNumber,
  isRange,
  operatorOf,
  parseParts,
  type Part,
} from '../../promql/syntax';

/** What mends the expression, or goes to another time. */
export type Fix = { text: string } & ({ expression: string } | { endMs: number });

export interface Reason {
  text: string;
  /** The part of the expression that it is about. */
  code?: string;
  fixes: Fix[];
}

interface Question {
  expression: string;
  timeMs: number;
  signal: AbortSignal;
}

export async function findReasons(question: Question): Promise<Reason[]> {
  const reasons: Reason[] = [];
  for (const selector of parseSelectors(question.expression)) {
    const reason = await reasonOfSelector(question, selector);
    if (reason) reasons.push(reason);
  }
  if (reasons.length) return reasons;
  const reason = await reasonAboveSelectors(question);
  return reason ? [reason] : [];
}

function replace({ expression }: Question, { from, to }: { from: number; to: number }, text: string): string {
  return expression.slice(0, from) + text + expression.slice(to);
}

async function reasonOfSelector(question: Question, selector: Selector): Promise<Reason | undefined> {
  const { expression, timeMs, signal } = question;
  const text = expression.slice(selector.from, selector.to);
  if (await countSeries(text, timeMs, signal)) return undefined;
  if (selector.metric && !(await countSeries(selector.metricText, timeMs, signal))) {
    return reasonOfMetric(question, selector);
  }
  for (const matcher of selector.matchers) {
    const rest = withoutMatcher(selector, matcher) || '{__name__=~".+"}';
    if (await countSeries(rest, timeMs, signal)) return reasonOfMatcher(question, selector, matcher, rest);
  }
  if (selector.matchers.length < 2) return undefined;
  return {
    text: `${selector.metric || 'This selector'} has series, but none that meets all ${selector.matchers.length} conditions:`,
    code: text,
    fixes: selector.metric ? [{ text: 'Show all of them', expression: selector.metricText }] : [],
  };
}

/** The metric has no series at this time: it has ended, it comes later, or its name is wrong. */
async function reasonOfMetric(question: Question, { metric, metricText, from }: Selector): Promise<Reason> {
  const { timeMs, signal } = question;
  const newestMs = await newestSample(metricText, timeMs, signal);
  const similar = similarNames(metric, await loadMetricNames());
  const use = (name: string) => ({
    text: `Use ${name}`,
    expression: replace(question, { from, to: from + metric.length }, name),
  });
  if (newestMs !== undefined) {
    // It may have been renamed. If its target is down, its neighbours have no series either.
    const renamed: Fix[] = [];
    for (const name of similar) {
      if (name !== metric && (await countSeries(`{__name__=${quote(name)}}`, timeMs, signal))) renamed.push(use(name));
    }
    return {
      text: `${metric} has no samples at this time. Its newest sample is ${formatElapsed(timeMs - newestMs)} older.`,
      fixes: [
        ...renamed,
        { text: 'Go to that time', endMs: newestMs },
        { text: 'Is its target up?', expression: 'up' },
      ],
    };
  }
  if (similar[0] === metric) return { text: `${metric} has no samples in the week before this time.`, fixes: [] };
  return { text: `There is no metric ${metric}.`, fixes: similar.map(use) };
}

/** How far back to look for the newest sample, and how closely. */
const SEARCHES = ['1h:1m', '1d:5m', '7d:30m'];

async function newestSample(selector: string, timeMs: number, signal: AbortSignal): Promise<number | undefined> {
  for (const search of SEARCHES) {
    const query = `max(max_over_time(timestamp(${selector})[${search}]))`;
    const [newest] = await queryVector(query, timeMs, signal);
    if (newest) return newest.value * 1000;
  }
  return undefined;
}

const VALUES_SHOWN = 5;

/** All other conditions have series; the values that this label has instead. */
async function reasonOfMatcher(
  question: Question,
  { metric }: Selector,
  matcher: Matcher,
  rest: string,
): Promise<Reason> {
  const { label, text } = matcher;
  const query = `sort_desc(count by (${labelName(label)}) (${rest}))`;
  const counts = (await queryVector(query, question.timeMs, question.signal)).map(({ labels, value }) => ({
    value: labels[label] ?? '',
    series: value,
  }));
  const wanted = text.replace(/^[^"'`]*["'`]|["'`]$/g, '');
  const similar = similarNames(
    wanted,
    counts.map(({ value }) => value),
  );
  const nearestFirst = [
    ...counts.filter(({ value }) => similar.includes(value)),
    ...counts.filter(({ value }) => !similar.includes(value)),
  ];
  return {
    text: `No series of ${metric || 'this selector'} matches`,
    code: text,
    fixes: nearestFirst.slice(0, VALUES_SHOWN).map(({ value, series }) => ({
      text: value ? `${label}=${quote(shorten(value))} has ${series}` : `${series} have no ${label}`,
      expression: replace(question, matcher, `${labelName(label)}=${quote(value)}`),
    })),
  };
}

function shorten(text: string): string {
  return text.length > 40 ? `${text.slice(0, 40)}…` : text;
}

/** All selectors have series, so a part above them lost them: the lowest that is empty while what it reads is not. */
async function reasonAboveSelectors(question: Question): Promise<Reason | undefined> {
  const { expression, timeMs, signal } = question;
  for (const part of flatten(parseParts(expression)).reverse()) {
    if (isLiteral(part) || part.kind === 'ParenExpr') continue;
    const counted = isRange(part) ? `last_over_time(${part.text})` : part.text;
    let series: number;
    try {
      series = await countSeries(counted, timeMs, signal);
    } catch (error) {
      if (signal.aborted) throw error;
      continue; // count() does not take numbers
    }
    if (!series) return reasonOfPart(question, part);
  }
  return undefined;
}

function reasonOfPart(question: Question, part: Part): Promise<Reason> | Reason {
  if (part.kind === 'BinaryExpr') {
    const operator = operatorOf(part, question.expression);
    const [, right] = part.parts;
    return isFilter(operator) && isNumber(right)
      ? reasonOfComparison(question, part, operator)
      : reasonOfMatching(question, part, operator);
  }
  const range = part.parts.find(isRange);
  if (part.kind === 'FunctionCall' && range) return reasonOfRange(question, part, range);
  return {
    text: 'This part returns nothing, though what it reads has series:',
    code: part.text,
    fixes: part.parts[0] ? [{ text: 'Show what it reads', expression: part.parts[0].text }] : [],
  };
}

async function reasonOfComparison(question: Question, part: Part, operator: string): Promise<Reason> {
  const [left, right] = part.parts;
  const series = await countSeries(left.text, question.timeMs, question.signal);
  const condition = `${operator} ${right.text}`;
  return {
    text:
      series === 1
        ? `1 series was compared; its value is not ${condition}.`
        : `${formatCount(series, 'series', 'series')} were compared; the value of none is ${condition}.`,
    fixes: [{ text: 'Show the values', expression: left.text }],
  };
}

/** Both sides of an operator have series, but no two of them match. */
async function reasonOfMatching(question: Question, part: Part, operator: string): Promise<Reason> {
  const [left, right] = part.parts;
  const [leftLabels, rightLabels] = await Promise.all([labelsOf(question, left), labelsOf(question, right)]);
  const shared = leftLabels.filter((label) => rightLabels.includes(label));
  if (leftLabels.length === shared.length && rightLabels.length === shared.length) {
    return {
      text: `Both sides of ${operator} have series with the labels ${shared.join(', ')}, but the values of these labels differ.`,
      fixes: [
        { text: 'Show the left side', expression: left.text },
        { text: 'Show the right side', expression: right.text },
      ],
    };
  }
  const grouping =
    leftLabels.length > rightLabels.length
      ? ' group_left()'
      : leftLabels.length < rightLabels.length
        ? ' group_right()'
        : '';
  const matching = ` ${operator} on(${shared.map(labelName).join(', ')})${grouping} `;
  return {
    text: `No two series have equal labels. Left: ${leftLabels.join(', ') || 'none'}. Right: ${rightLabels.join(', ') || 'none'}.`,
    fixes: shared.length
      ? [
          {
            text: `Match on ${shared.join(', ')}`,
            expression: replace(question, { from: left.to, to: right.from }, matching),
          },
        ]
      : [],
  };
}

const SERIES_LOOKED_AT = 50;

async function labelsOf({ timeMs, signal }: Question, { text }: Part): Promise<string[]> {
  const parameters = { query: text, time: timeMs / 1000, limit: SERIES_LOOKED_AT };
  const { data } = await request<QueryData>('query', parameters, signal, BACKGROUND);
  if (data.resultType !== 'vector') return [];
  const names = new Set(data.result.flatMap(({ metric }) => Object.keys(metric)));
  return [...names].filter((name) => name !== '__name__').sort();
}

const LONGER_RANGES = ['1m', '5m', '15m', '1h'];

/** `rate(x[15s])` and its kin need two samples. */
function reasonOfRange(question: Question, part: Part, range: Part): Reason {
  const [brackets, length] = range.text.match(/\[([^\]:]+)[^\]]*\]$/) ?? ['', ''];
  const place = range.from + range.text.lastIndexOf(brackets);
  const longer = LONGER_RANGES.filter((candidate) => parseDuration(candidate)! > (parseDuration(length) ?? 0));
  return {
    text: `${part.text.split('(')[0]} needs two samples, and ${brackets} holds fewer. Use at least four scrape intervals.`,
    fixes: longer.slice(0, 2).map((candidate) => ({
      text: `Use [${candidate}]`,
      expression: replace(question, { from: place, to: place + brackets.length }, brackets.replace(length, candidate)),
    })),
  };
}
