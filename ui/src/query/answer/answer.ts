// Asks for an expression in two steps: the instant query fills the table at once, and its number of series decides how
// many points the graph can take.
import { ApiError, request } from '../../api/request';
import type { InstantSeries, QueryData, QueryStats } from '../../api/types';
import { mergeWarnings } from '../../api/warnings';
import { parseDuration } from '../../format/duration';
import type { Comparison as Condition } from '../../promql/syntax';
import { loadAnalysis } from '../load-analysis';
import type { Comparison, Panel } from '../panel-address';
import { joinInstants, joinRanges } from './joined';
import { queryRange } from './query-range';
import type { RangeData } from './range-data';
import { isBinary, tableOfInstant, tableOfRange, type SeriesTable } from './series-table';

export type OtherData = Exclude<QueryData, { resultType: 'vector' }>;

export interface Answer {
  expression: string;
  /** Seconds since 1970. A table shows the end. */
  start: number;
  end: number;
  /** Absent where the expression returns no instant vector. */
  table?: SeriesTable;
  other?: OtherData;
  /** The limit of `x > 5`, whose graph shows all of x. */
  limit?: Condition & { seriesWithin: number };
  earlier?: { data: RangeData; ago: Comparison };
  warnings: string[];
  infos: string[];
  /** How the time between the steps was searched for values that meet the limit, or for zeros among ones. */
  excursions?: { resolutionSeconds?: number; hasFailed?: boolean };
  /** In the browser. */
  durationMs: number;
  /** The part of it in which the server has evaluated. 0 if the server does not tell. */
  serverMs: number;
  samplesRead?: number;
}

export interface AskOptions {
  panel: Panel;
  start: number;
  end: number;
  /** Width of the graph in pixels. */
  width: number;
  signal: AbortSignal;
  /** The answer so far: the table first, then the graph, then the comparison. */
  onAnswer: (answer: Answer, isWhole: boolean) => void;
  onProgress: (seriesRead: number, seriesExpected: number) => void;
}

/** An error of one of the expressions of a graph. */
export class ExpressionError extends ApiError {
  constructor(
    { kind, message, status }: ApiError,
    readonly expression: string,
  ) {
    super(kind, message, status);
  }
}

export async function ask({ panel, start, end, width, signal, onAnswer, onProgress }: AskOptions): Promise<void> {
  const { expression } = panel;
  const expressions = [...new Set([expression, ...panel.joined.filter(Boolean)])];
  const isJoined = expressions.length > 1;
  const beganMs = performance.now();
  const asking = forEach(expressions, (query) =>
    request<QueryData>('query', { query, time: end, stats: 'true' }, signal),
  );
  // Awaited below; a rejection that comes before the parser must not count as unhandled.
  asking.catch(() => {});
  const isGraph = panel.view === 'graph';
  const hasLimit = isGraph && panel.showsLimit && !isJoined;
  const comparison = hasLimit ? (await loadAnalysis()).parseComparison(expression) : undefined;

  const responses = await asking;
  const common = {
    expression,
    start,
    end,
    warnings: mergeWarnings(responses.map(({ warnings }) => warnings)),
    infos: mergeWarnings(responses.map(({ infos }) => infos)),
    durationMs: Math.max(...responses.map(({ durationMs }) => durationMs)),
    serverMs: Math.max(...responses.map(({ data }) => serverMsOf(data.stats))),
    samplesRead: responses.reduce((sum, { data }) => sum + (data.stats?.samples?.totalQueryableSamples ?? 0), 0),
  };
  const series = responses.map(({ data }) => seriesOf(data, isGraph || isJoined));
  if (!series.every((list) => list !== undefined)) {
    if (!isJoined) return onAnswer({ ...common, other: responses[0].data as OtherData }, true);
    const other = expressions[series.indexOf(undefined)];
    throw new ApiError(
      'rejected',
      `${other} returns no single value for each series, so it cannot be drawn with others.`,
    );
  }
  const instant = tableOfInstant(joinInstants(expressions, series));
  onAnswer({ ...common, table: instant }, !isGraph);
  if (!isGraph) return;

  const seriesCount = instant.metrics.length;
  const stepSeconds = panel.stepSeconds ?? chooseStep(end - start, width, seriesCount);
  const drawn = comparison ? [comparison.left] : expressions;
  const askRange = async (agoSeconds: number, onRead: (seriesRead: number) => void = () => {}) => {
    const time = { start: start - agoSeconds, end: end - agoSeconds, stepSeconds };
    return joinRanges(drawn, await forEach(drawn, (expression) => queryRange({ expression, ...time }, signal, onRead)));
  };
  const range = await askRange(0, (read) => onProgress(read, seriesCount));
  let answer: Answer = {
    ...common,
    table: tableOfRange(range, comparison ? undefined : instant),
    limit: comparison && { ...comparison, seriesWithin: seriesCount },
    warnings: mergeWarnings([range.warnings, common.warnings]),
    infos: mergeWarnings([range.infos, common.infos]),
    durationMs: performance.now() - beganMs,
    serverMs: common.serverMs + serverMsOf(range.stats),
    samplesRead: range.stats?.samples?.totalQueryableSamples ?? common.samplesRead,
  };
  const areStates = answer.table!.range!.areStates && !isJoined;
  const condition = comparison ?? (areStates ? { left: expression, operator: '==', limit: 0 } : undefined);
  if (condition && stepSeconds > SCRAPE_SECONDS) {
    onAnswer(answer, false);
    const resolutionSeconds = Math.max(SCRAPE_SECONDS, Math.ceil((end - start) / SUBQUERY_STEPS_MAX));
    const { excursionsOf } = await loadAnalysis();
    const search = excursionsOf(condition, { stepSeconds, resolutionSeconds, isBinary: isBinary(range) });
    const query = { expression: search.expression, start, end, stepSeconds, isBackground: true };
    const found = await queryRange(query, signal).catch(() => undefined);
    answer = {
      ...answer,
      table: tableOfRange(range, comparison ? undefined : instant, found),
      excursions: { resolutionSeconds: search.resolutionSeconds, hasFailed: !found },
      warnings: mergeWarnings([answer.warnings, found?.warnings ?? []]),
    };
  }
  onAnswer(answer, true);

  const ago = panel.compareWith;
  if (!ago || range.metrics.length > COMPARED_SERIES_MAX) return;
  const data = await askRange(parseDuration(ago)! / 1000);
  onAnswer({ ...answer, earlier: { data, ago }, warnings: [...new Set([...answer.warnings, ...data.warnings])] }, true);
}

/** A step of up to this length skips few samples. */
const SCRAPE_SECONDS = 15;

/** A week has a step each minute. */
const SUBQUERY_STEPS_MAX = 7 * 24 * 60;

function serverMsOf(stats?: QueryStats): number {
  return (stats?.timings?.execTotalTime ?? 0) * 1000;
}

/** Asks for all expressions at once. An error says which has failed. */
function forEach<T>(expressions: string[], askOne: (expression: string) => Promise<T>): Promise<T[]> {
  const named = (expression: string) =>
    askOne(expression).catch((error) => {
      throw error instanceof ApiError && expressions.length > 1 ? new ExpressionError(error, expression) : error;
    });
  return Promise.all(expressions.map(named));
}

/** A number over time is a series without labels. Undefined: there is nothing to draw or to list. */
function seriesOf(data: QueryData, takesNumber: boolean): InstantSeries[] | undefined {
  if (data.resultType === 'vector') return data.result;
  return data.resultType === 'scalar' && takesNumber ? [{ metric: {}, value: data.result }] : undefined;
}

/** Thin lines for more series than this could not be told apart. */
const COMPARED_SERIES_MAX = 1000;

const PIXELS_PER_POINT = 3;
/** What the page can hold: 12 MB of numbers. */
const POINTS_MAX = 1.5e6;
const POINTS_PER_SERIES_MIN = 60;

/** Steps that people can name, and that fit the usual scrape intervals. */
const STEPS_SECONDS = [1, 2, 5, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14400, 21600, 43200, 86400];

function chooseStep(rangeSeconds: number, width: number, seriesCount: number): number {
  const affordable = Math.min(width / PIXELS_PER_POINT, POINTS_MAX / Math.max(1, seriesCount));
  const least = rangeSeconds / Math.max(POINTS_PER_SERIES_MIN, Math.floor(affordable));
  return STEPS_SECONDS.find((step) => step >= least) ?? Math.ceil(least / 86400) * 86400;
}
