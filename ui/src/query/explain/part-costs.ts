// What each part of an expression returned, from one request where the server can tell, else from one query for each.
import { countSeries } from '../../api/instant';
import { ApiError, request } from '../../api/request';
import { isLiteral, isRange, parseParts, type Part } from '../../promql/syntax';
import type { Execution } from './execution';

interface Cost {
  /** Undefined while it is not known, and for a part that is no series. */
  series?: number;
  samples?: number;
  durationMs?: number;
}

export interface PartCost extends Cost {
  text: string;
  depth: number;
  isNumber?: boolean;
  /** What each node of a cluster had to do with a selector. */
  nodes?: NodeCost[];
}

export interface NodeCost extends Cost {
  name: string;
}

interface ExplainedCost {
  series: number;
  samples?: number;
  seconds?: number;
}

interface ExplainedPart extends ExplainedCost {
  from: number;
  to: number;
  depth: number;
  nodes?: (ExplainedCost & { name: string })[];
}

export interface ExplainRequest {
  expression: string;
  /** The parts are evaluated at this time. */
  timeMs: number;
  /** The steps of a graph, in seconds. */
  range?: { start: number; end: number; step: number };
  usesCache: boolean;
}

/** Returns how the whole query was executed, if the server tells. */
export async function readPartCosts(
  { expression, timeMs, range, usesCache }: ExplainRequest,
  signal: AbortSignal,
  onCosts: (costs: PartCost[]) => void,
): Promise<Execution | undefined> {
  try {
    const { data } = await request<{ parts: ExplainedPart[]; execution?: Execution }>(
      'explain',
      { query: expression, time: timeMs / 1000, ...range },
      signal,
      usesCache ? undefined : { 'Cache-Control': 'no-store' },
    );
    onCosts(data.parts.map((part) => readPart(expression, part)));
    return data.execution;
  } catch (error) {
    if (!(error instanceof ApiError) || error.kind !== 'missing') throw error;
    await countEach(expression, timeMs, signal, onCosts);
    return undefined;
  }
}

function readPart(expression: string, part: ExplainedPart): PartCost {
  return {
    text: expression.slice(part.from, part.to),
    depth: part.depth,
    ...readCost(part),
    nodes: part.nodes?.map((node) => ({ name: node.name, ...readCost(node) })),
  };
}

function readCost({ series, samples, seconds }: ExplainedCost): Cost {
  return { series, samples, durationMs: seconds === undefined ? undefined : seconds * 1000 };
}

async function countEach(
  expression: string,
  timeMs: number,
  signal: AbortSignal,
  onCosts: (costs: PartCost[]) => void,
): Promise<void> {
  const parts = visibleParts(parseParts(expression));
  const costs: PartCost[] = parts.map(({ part, depth }) => ({ text: part.text, depth }));
  onCosts([...costs]);
  // The innermost parts first, as the server evaluates them.
  for (const index of [...parts.keys()].reverse()) {
    const { part } = parts[index];
    const began = performance.now();
    const cost = costs[index];
    try {
      const series = await countSeries(isRange(part) ? `last_over_time(${part.text})` : part.text, timeMs, signal);
      costs[index] = { ...cost, series, durationMs: performance.now() - began };
    } catch (error) {
      if (signal.aborted) return;
      costs[index] = { ...cost, isNumber: true }; // count() takes series only
    }
    onCosts([...costs]);
  }
}

interface PlacedPart {
  part: Part;
  depth: number;
}

/** Without parentheses and numbers, and without the selector inside of `up[5m]`. */
function visibleParts(top: Part | undefined, depth = 0): PlacedPart[] {
  if (!top || isLiteral(top)) return [];
  if (top.kind === 'ParenExpr') return top.parts.flatMap((part) => visibleParts(part, depth));
  if (top.kind === 'MatrixSelector') return [{ part: top, depth }];
  return [{ part: top, depth }, ...top.parts.flatMap((part) => visibleParts(part, depth + 1))];
}
